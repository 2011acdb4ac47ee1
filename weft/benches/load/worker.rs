//! A worker without containers: it joins with a certificate of its own, keeps a real session, and
//! reports each assigned task as running.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow};
use tokio::sync::mpsc::UnboundedSender;
use weft_identity::{Identity, LiveIdentity, NodeKey};
use weft_model::{Change, TaskId, TaskState, assignments::Item, command::TaskReport};
use weft_proto::{
    convert::{node::description_of, session::Reports},
    session::{FromWorker, Hello, ToWorker},
    v1::{self, join_service_client::JoinServiceClient},
};
use weft_worker::agent::session::grpc::GrpcDial;
use weft_worker::agent::session::{Dial as _, Pipe};

/// An update that a worker has received.
pub struct Received {
    pub worker: u32,
    pub at: Instant,
    pub new_tasks: usize,
}

/// Joins the cluster and opens a session.
pub async fn join(number: u32, token: &str, root: &str) -> Result<Pipe> {
    // The manager limits connections per source. The benchmark makes this block local to the
    // manager's host, so that a connection to an address also comes from it.
    let address = Ipv4Addr::from_bits(Ipv4Addr::new(198, 18, 0, 1).to_bits() + number);
    let manager = SocketAddr::from((address, 2377));
    let description = v1::NodeDescription {
        hostname: format!("w{number}"),
        addr: manager.to_string(),
        data_path_addr: address.to_string(),
        os: std::env::consts::OS.into(),
        architecture: std::env::consts::ARCH.into(),
        engine_version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    };
    let hello = Hello {
        description: description_of(&description)?,
        boot_id: "first".into(),
        raft_incarnation: None,
    };
    let key = NodeKey::generate()?;
    let request = v1::IssueCertificateRequest {
        token: token.into(),
        csr: key.csr_der()?,
        description: Some(description),
        ..Default::default()
    };
    let channel = weft_identity::bootstrap_channel(&token.parse()?, &manager.to_string().parse()?);
    let issued = JoinServiceClient::new(channel).issue_certificate(request).await?.into_inner();
    let identity = LiveIdentity::new(Identity::from_pem(&issued.certificate, &key.pem(), root)?);
    let pipe = GrpcDial::new(identity).dial(manager).await.map_err(|ended| anyhow!(ended.why))?;
    pipe.up.send(FromWorker::Hello(hello)).await?;
    Ok(pipe)
}

/// Runs the session until it fails.
pub async fn serve(worker: u32, mut pipe: Pipe, log: UnboundedSender<Received>) -> Result<()> {
    let mut heartbeat = tokio::time::interval(Duration::from_secs(1));
    let mut known = BTreeSet::new();
    loop {
        let message = tokio::select! {
            message = pipe.down.recv() => message.context("the manager closed the session")?,
            _ = heartbeat.tick() => {
                pipe.up.send(FromWorker::Heartbeat).await?;
                continue;
            }
        };
        let ToWorker::Assignments(update) = message.map_err(|ended| anyhow!(ended.why))? else {
            continue;
        };
        let reports = update.changes.into_iter().filter_map(|change| match change {
            Change::Set(_, Item::Task(task)) if known.insert(task.id) => Some(running(task.id)),
            _ => None,
        });
        let reports: Vec<_> = reports.collect();
        log.send(Received { worker, at: Instant::now(), new_tasks: reports.len() })?;
        pipe.up.send(FromWorker::Applied(update.results_in)).await?;
        if !reports.is_empty() {
            pipe.up
                .send(FromWorker::Reports(Reports { number: known.len() as u64, reports }))
                .await?;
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
    }
}
