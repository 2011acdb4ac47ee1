//! A worker without containers: it joins with a certificate of its own, keeps a real session, and
//! reports each assigned task as running.
//!
//! A simulated worker decodes only its tasks. Real workers have processors of their own for the
//! other items.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use tokio::{
    sync::mpsc::UnboundedSender,
    time::{MissedTickBehavior, sleep, timeout},
};
use weft_identity::{Identity, LiveIdentity, NodeKey, session_channel};
use weft_model::{Backoff, Change, TaskId, TaskState, assignments::Item, command::TaskReport};
use weft_proto::{
    convert::{node::description_of, session::Reports},
    msgpack,
    session::{FromWorker, Hello},
    v1::{
        self, dispatcher_service_client::DispatcherServiceClient,
        join_service_client::JoinServiceClient, session_response::Response,
    },
};
use weft_worker::agent::session::{BACK_OFF, WELCOME_DEADLINE};

/// The start of an encoded change that sets a task.
const TASK: &str = r"(?-u)\x81\xa3Set\x92\x81\xa4Task";

/// An update that a worker has received.
pub struct Received {
    pub worker: u32,
    pub at: Instant,
    pub new_tasks: usize,
    /// Whether it is the first one of a session.
    pub is_first: bool,
}

/// The cluster that the simulated workers join.
#[derive(Clone)]
pub struct Cluster {
    token: String,
    root: String,
    version: String,
    /// Empty if the only manager is on this host.
    managers: Vec<SocketAddr>,
    task: regex::bytes::Regex,
    log: UnboundedSender<Received>,
}

pub struct Worker {
    number: u32,
    cluster: Cluster,
    identity: LiveIdentity,
    hello: Hello,
    tasks: BTreeSet<TaskId>,
}

impl Cluster {
    pub async fn of(
        client: &weft_client::Client,
        token: &str,
        log: UnboundedSender<Received>,
    ) -> Result<Self> {
        let cluster = client.cluster().inspect(v1::InspectClusterRequest::default()).await?;
        let info = client.cluster().info(v1::InfoRequest {}).await?.into_inner();
        let managers = info.managers.iter().filter(|_| info.managers.len() > 1);
        Ok(Self {
            token: token.to_owned(),
            root: cluster.into_inner().cluster.unwrap_or_default().root_certificate,
            managers: managers.map(|address| address.parse()).collect::<Result<_, _>>()?,
            version: info.version,
            task: regex::bytes::Regex::new(TASK)?,
            log,
        })
    }
}

impl Worker {
    pub async fn join(number: u32, mut cluster: Cluster) -> Result<Self> {
        let address = Ipv4Addr::from_bits(Ipv4Addr::new(198, 18, 0, 1).to_bits() + number);
        let address = SocketAddr::from((address, 2377));
        // A manager limits connections per source. The benchmark makes this block local, so that a
        // connection to an address also comes from it.
        if cluster.managers.is_empty() {
            cluster.managers.push(address);
        }
        let description = v1::NodeDescription {
            hostname: format!("w{number}"),
            addr: address.to_string(),
            data_path_addr: address.ip().to_string(),
            os: std::env::consts::OS.into(),
            architecture: std::env::consts::ARCH.into(),
            local_networks: ["bridge", "host", "none"].map(String::from).into(),
            engine_version: cluster.version.clone(),
            ..Default::default()
        };
        let hello = Hello {
            description: description_of(&description)?,
            boot_id: "first".into(),
            raft_incarnation: None,
        };
        let key = NodeKey::generate()?;
        let request = v1::IssueCertificateRequest {
            token: cluster.token.clone(),
            csr: key.csr_der()?,
            description: Some(description),
            ..Default::default()
        };
        let channel =
            weft_identity::bootstrap_channel(&cluster.token.parse()?, &cluster.managers[0].into());
        let issued = JoinServiceClient::new(channel).issue_certificate(request).await?.into_inner();
        let identity = Identity::from_pem(&issued.certificate, &key.pem(), &cluster.root)?;
        Ok(Self {
            number,
            cluster,
            identity: LiveIdentity::new(identity),
            hello,
            tasks: BTreeSet::new(),
        })
    }

    /// Keeps a session open, with the delays of a real worker.
    pub async fn run(mut self) {
        let mut backoff = Backoff::new(BACK_OFF.0, BACK_OFF.1);
        let mut turn = self.number as usize;
        loop {
            let began = Instant::now();
            let ended =
                self.session(self.cluster.managers[turn % self.cluster.managers.len()]).await;
            if let (0, Err(error)) = (self.number, ended) {
                eprintln!("the session of the first worker has ended: {error}");
            }
            if began.elapsed() > BACK_OFF.1 {
                backoff.reset();
            }
            sleep(backoff.next_delay().mul_f64(rand::random_range(0.5..1.0))).await;
            turn += 1;
        }
    }

    async fn session(&mut self, manager: SocketAddr) -> Result<()> {
        let (up, requests) = futures::channel::mpsc::unbounded();
        let send = |message: FromWorker| {
            up.unbounded_send(message.to_wire()).map_err(|it| it.into_send_error())
        };
        let mut client =
            DispatcherServiceClient::new(session_channel(&self.identity, &manager.into()))
                .max_decoding_message_size(usize::MAX);
        let mut down = timeout(WELCOME_DEADLINE, client.session(requests)).await??.into_inner();
        send(FromWorker::Hello(Box::new(self.hello.clone())))?;
        timeout(WELCOME_DEADLINE, down.message()).await??;
        let mut heartbeat = tokio::time::interval(Duration::from_secs(1));
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let message = tokio::select! {
                message = down.message() => message?.context("the manager closed the session")?,
                _ = heartbeat.tick() => {
                    send(FromWorker::Heartbeat)?;
                    continue;
                }
            };
            let Some(Response::Assignments(update)) = message.response else { continue };
            let (known, mut reports) = (self.tasks.len(), Vec::new());
            for found in self.cluster.task.find_iter(&update.changes) {
                if let Change::Set(_, Item::Task(task)) =
                    msgpack::decode(&update.changes[found.start()..])?
                    && (self.tasks.insert(task.id) || update.complete)
                {
                    reports.push(running(task.id));
                }
            }
            self.cluster.log.send(Received {
                worker: self.number,
                at: Instant::now(),
                new_tasks: self.tasks.len() - known,
                is_first: update.complete,
            })?;
            send(FromWorker::Applied(update.results_in))?;
            if !reports.is_empty() {
                send(FromWorker::Reports(Reports { number: self.tasks.len() as u64, reports }))?;
            }
        }
    }
}

fn running(task: TaskId) -> TaskReport {
    TaskReport {
        task,
        state: TaskState::Running,
        message: "started".into(),
        error: String::new(),
        exit_code: None,
        pid: 1,
        released: false,
        unhealthy: false,
        prepared: false,
        unready: false,
        primary: false,
    }
}
