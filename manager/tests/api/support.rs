//! Test nodes in one process: real stores in temporary directories, and real listeners on the
//! loopback interface and on unix sockets, but only the parts of a daemon that the services need.

use std::{
    collections::BTreeSet,
    future::Future,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use arc_swap::ArcSwapOption;
use tempfile::TempDir;
use tokio::{net::TcpListener, sync::mpsc, task::JoinSet, time::Instant};
use tokio_stream::{Stream, StreamExt as _, wrappers::ReceiverStream};
use tonic::{Code, Request, Status, Streaming, service::Routes, transport::Channel};
use weft_identity::{
    AcceptLimits, HostPort, Identity, LiveIdentity, NodeKey, bind_unix, serve, unix_channel,
    unix_incoming,
};
use weft_manager::{
    Manager, ManagerConfig, ManagerSlot,
    api::add_services,
    ca::{Authority, Subject, join_token, new_secret},
    clock::{Clock as _, SystemClock},
    gate::{AuthorizationLayer, ClusterFacts, ClusterFactsSource},
    manager::new_cluster,
};
use weft_model::{
    Assignments, ClusterId, NodeId,
    command::NewNode,
    object::{ClusterSpec, NodeDescription},
    spec::{NodeSpec, Role},
};
use weft_proto::{
    convert::{
        node::description,
        session::{AssignmentsUpdate, Reports},
        status::hint_of,
    },
    v1::{
        AgentLinksRequest, AgentLogsRequest, Container, ContainerSpec, CreateServiceRequest,
        DoctorRequest, DoctorResponse, ExecRequest, ExecResponse, GetContainerRequest,
        GetContainerResponse, IssueCertificateRequest, IssueCertificateResponse,
        KillContainerRequest, KillContainerResponse, LogRecord, LogStream, NetworkAttachmentSpec,
        NodeLinksResponse, ProbeRequest, ProbeResponse, ProbedPort, RenewCertificateRequest,
        ServiceMode, ServiceSpec, SessionRequest, SessionResponse, StopContainerRequest,
        StopContainerResponse, TunnelPeer,
        agent_service_server::{AgentService, AgentServiceServer},
        dispatcher_service_client::DispatcherServiceClient,
        exec_request, exec_response,
        join_service_client::JoinServiceClient,
        service_mode::{Global, Mode},
        service_service_client::ServiceServiceClient,
        session_request, session_response,
    },
};

/// Timeout of all waits, far above the time needed on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(20);
/// Time without a change after which a watch sends a bookmark.
const BOOKMARK: Duration = Duration::from_millis(500);
/// Interval between checks of a condition.
const POLL: Duration = Duration::from_millis(10);
/// Heartbeat interval of a session, well below the timeout.
const HEARTBEAT: Duration = Duration::from_millis(300);
const VALIDITY: Duration = Duration::from_secs(3600);

/// A node with both of its listeners, and a manager if it has that role.
pub struct Node {
    pub id: NodeId,
    pub number: u64,
    pub cluster: ClusterId,
    pub address: SocketAddr,
    pub live: LiveIdentity,
    pub slot: ManagerSlot,
    pub description: NodeDescription,
    /// Addresses of the managers known to the node.
    pub managers: Arc<Mutex<Vec<SocketAddr>>>,
    dir: TempDir,
    _servers: JoinSet<()>,
}

/// A simulated worker: its logs are one line for each output stream with the ID of the task.
struct Agent;

#[tonic::async_trait]
impl AgentService for Agent {
    type LogsStream = Pin<Box<dyn Stream<Item = Result<LogRecord, Status>> + Send>>;
    type ExecStream = Pin<Box<dyn Stream<Item = Result<ExecResponse, Status>> + Send>>;

    async fn logs(
        &self,
        request: Request<AgentLogsRequest>,
    ) -> Result<tonic::Response<Self::LogsStream>, Status> {
        let AgentLogsRequest { task_id: task, follow, .. } = request.into_inner();
        let line = |stream: LogStream, text: String| {
            Ok(LogRecord { stream: stream.into(), data: text.into_bytes(), ..Default::default() })
        };
        let lines = vec![
            line(LogStream::Stdout, format!("out of {task}")),
            line(LogStream::Stderr, format!("err of {task}")),
        ];
        let rest = futures::StreamExt::take(futures::stream::pending(), follow.into());
        let lines = futures::StreamExt::chain(tokio_stream::iter(lines), rest);
        Ok(tonic::Response::new(Box::pin(lines)))
    }

    async fn get_container(
        &self,
        request: Request<GetContainerRequest>,
    ) -> Result<tonic::Response<GetContainerResponse>, Status> {
        let container = Container { id: request.into_inner().container, ..Container::default() };
        Ok(tonic::Response::new(GetContainerResponse { container: Some(container) }))
    }

    async fn stop_container(
        &self,
        request: Request<StopContainerRequest>,
    ) -> Result<tonic::Response<StopContainerResponse>, Status> {
        let container_id = request.into_inner().container;
        Ok(tonic::Response::new(StopContainerResponse { container_id }))
    }

    async fn kill_container(
        &self,
        request: Request<KillContainerRequest>,
    ) -> Result<tonic::Response<KillContainerResponse>, Status> {
        let KillContainerRequest { container, signal, .. } = request.into_inner();
        let container_id = format!("{container} {signal}");
        Ok(tonic::Response::new(KillContainerResponse { container_id }))
    }

    /// Simulates a command that copies its input to its output until the input ends.
    async fn exec(
        &self,
        request: Request<Streaming<ExecRequest>>,
    ) -> Result<tonic::Response<Self::ExecStream>, Status> {
        use exec_request::Request as Said;
        use exec_response::Response as Answer;
        let answer = |answer| Ok(ExecResponse { response: Some(answer) });
        let answers = request.into_inner().map(move |said| match said?.request {
            Some(Said::Start(start)) => answer(Answer::Stderr(start.container.into_bytes())),
            Some(Said::Stdin(data)) => answer(Answer::Stdout(data)),
            Some(Said::StdinClosed(_)) => answer(Answer::ExitCode(7)),
            Some(Said::Signal(number)) => answer(Answer::ExitCode(number.cast_signed())),
            Some(Said::Resize(_)) | None => answer(Answer::Started(true)),
        });
        Ok(tonic::Response::new(Box::pin(answers)))
    }

    async fn links(
        &self,
        _: Request<AgentLinksRequest>,
    ) -> Result<tonic::Response<NodeLinksResponse>, Status> {
        let hostname = "a peer of the agent".to_owned();
        let peers = vec![TunnelPeer { hostname, ..TunnelPeer::default() }];
        Ok(tonic::Response::new(NodeLinksResponse { peers, ..NodeLinksResponse::default() }))
    }

    async fn probe(
        &self,
        request: Request<ProbeRequest>,
    ) -> Result<tonic::Response<ProbeResponse>, Status> {
        let fix = format!("for {}", request.get_ref().address);
        let port = |port: &u32| ProbedPort { port: *port, fix: fix.clone(), ..Default::default() };
        let own_ports = request.get_ref().own_ports.iter().map(port).collect();
        Ok(tonic::Response::new(ProbeResponse { own_ports }))
    }

    async fn doctor(
        &self,
        _: Request<DoctorRequest>,
    ) -> Result<tonic::Response<DoctorResponse>, Status> {
        Ok(tonic::Response::new(DoctorResponse::default()))
    }
}

pub struct Session {
    pub welcome: session_response::Welcome,
    pub assignments: Assignments,
    pub to_manager: mpsc::Sender<SessionRequest>,
    from_manager: Streaming<SessionResponse>,
    _beats: JoinSet<()>,
}

/// Calls `look` until it returns a value; panics after [`PATIENCE`].
pub async fn wait_for<T, F: Future<Output = Option<T>>>(
    what: &str,
    mut look: impl FnMut() -> F,
) -> T {
    let end = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(Instant::now() < end, "waited {PATIENCE:?} for {what}");
        tokio::time::sleep(POLL).await;
    }
}

/// Returns the description of a test node, with its own loopback address.
pub fn describe(name: &str, address: SocketAddr) -> NodeDescription {
    // Members must have different VTEPs; nothing is sent to them here.
    let port = address.port().to_be_bytes();
    NodeDescription {
        hostname: name.to_owned(),
        address,
        data_path: [127, 1, port[0], port[1]].into(),
        nano_cpus: 2_000_000_000,
        memory: 1 << 30,
        machine: format!("machine of {name}"),
        ..weft_model::fixtures::description(1)
    }
}

/// Returns the message and hint of an error, after checking its code.
#[track_caller]
pub fn refused<T: std::fmt::Debug>(result: Result<T, Status>, code: Code) -> (String, String) {
    let status = result.expect_err("should be refused");
    assert_eq!(status.code(), code, "{status:?}");
    (status.message().to_owned(), hint_of(&status).unwrap_or_default())
}

impl Node {
    pub async fn first() -> Self {
        Self::first_of(ClusterSpec::default()).await
    }

    pub async fn first_of(spec: ClusterSpec) -> Self {
        let (cluster, id) = (ClusterId::from_bytes(random_id()), NodeId::from_bytes(random_id()));
        let now = SystemTime::now();
        let authority = Authority::create(&cluster.to_string(), now).unwrap();
        let subject = Subject { role: weft_identity::Role::Manager, node_id: id.to_string() };
        let identity = authority.issue_identity(&subject, VALIDITY, now).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let node = Self::serve(
            id,
            1,
            cluster,
            LiveIdentity::new(identity),
            describe("n1", address),
            listener,
        );
        let spec_of_node = NodeSpec { role: Role::Manager, ..NodeSpec::default() };
        let new = NewNode { id, spec: spec_of_node, description: node.description.clone() };
        let made = new_cluster(cluster, &authority, spec, SystemClock.now());
        let manager = Manager::bootstrap(node.config(), made, new).await.unwrap();
        node.slot.store(Some(Arc::new(manager)));
        node
    }

    pub async fn join(&self, name: &str, role: Role) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let description = describe(name, listener.local_addr().unwrap());
        let key = NodeKey::generate().unwrap();
        let request = self.join_request(&key, role, &description);
        let answer = self.issue(request).await.unwrap();
        let live = LiveIdentity::new(self.identity_of(&answer, &key));
        let id = answer.node_id.parse().unwrap();
        let node = Self::serve(id, answer.number, self.cluster, live, description, listener);
        *node.managers.lock().unwrap() = vec![self.address];
        if role == Role::Manager {
            node.become_manager().await;
        }
        node
    }

    pub fn join_request(
        &self,
        key: &NodeKey,
        role: Role,
        node: &NodeDescription,
    ) -> IssueCertificateRequest {
        let state = self.manager().view();
        let cluster = state.cluster().unwrap();
        let secret = match role {
            Role::Worker => cluster.tokens.worker,
            Role::Manager => cluster.tokens.manager,
        };
        IssueCertificateRequest {
            token: join_token(&cluster.root_certificate, secret).to_string(),
            csr: key.csr_der().unwrap(),
            description: Some(description(node)),
            availability: 0,
            request_id: String::new(),
        }
    }

    /// Requests a certificate with a join token, like a new node.
    pub async fn issue(
        &self,
        request: IssueCertificateRequest,
    ) -> Result<IssueCertificateResponse, Status> {
        let root = self.manager().view().cluster().unwrap().root_certificate.clone();
        let token = join_token(&root, new_secret());
        let channel = weft_identity::bootstrap_channel(&token, &host_port(self.address));
        let mut client = JoinServiceClient::new(channel);
        client.issue_certificate(request).await.map(tonic::Response::into_inner)
    }

    pub fn identity_of(&self, answer: &IssueCertificateResponse, key: &NodeKey) -> Identity {
        let root = self.manager().view().cluster().unwrap().root_certificate.clone();
        Identity::from_pem(&answer.certificate, &key.pem(), &root).unwrap()
    }

    /// Opens an empty store, which the leader then adds to the cluster.
    pub async fn become_manager(&self) {
        let manager = Manager::open(self.config()).await.unwrap();
        self.slot.store(Some(Arc::new(manager)));
    }

    /// Renews the certificate through `via` and returns its role.
    pub async fn renew(&self, via: &Self) -> Result<Role, Status> {
        let key = NodeKey::generate().unwrap();
        let mut client = JoinServiceClient::new(self.channel_to(via));
        let csr = key.csr_der().unwrap();
        let request = RenewCertificateRequest { csr };
        let answer = client.renew_certificate(request).await?.into_inner();
        let identity =
            Identity::from_pem(&answer.certificate, &key.pem(), &answer.root_certificate).unwrap();
        let role = match identity.subject().role {
            weft_identity::Role::Manager => Role::Manager,
            weft_identity::Role::Worker => Role::Worker,
            weft_identity::Role::Client | weft_identity::Role::Reader => {
                panic!("a node got the certificate of a client")
            }
        };
        self.live.replace(identity).unwrap();
        Ok(role)
    }

    fn serve(
        id: NodeId,
        number: u64,
        cluster: ClusterId,
        live: LiveIdentity,
        description: NodeDescription,
        listener: TcpListener,
    ) -> Self {
        let slot: ManagerSlot = Arc::new(ArcSwapOption::empty());
        let address = description.address;
        let managers = Arc::<Mutex<Vec<SocketAddr>>>::default();
        let (known, own) = (managers.clone(), live.clone());
        let cluster_facts: ClusterFactsSource = Arc::new(move || ClusterFacts {
            cluster: Some(cluster.to_string()),
            managers: known.lock().unwrap().iter().map(ToString::to_string).collect(),
            ..ClusterFacts::default()
        });
        let gate = AuthorizationLayer::new(slot.clone(), cluster_facts)
            .asking_managers(Arc::new(move || Some(own.clone())));
        let dir = TempDir::new().unwrap();
        let mut servers = JoinSet::new();
        let tcp = weft_identity::incoming(listener, &live, AcceptLimits::default());
        let routes = add_services(Routes::new(AgentServiceServer::new(Agent)), slot.clone());
        let router = serve::server().layer(gate.clone()).add_routes(routes.clone());
        servers.spawn(async move { router.serve_with_incoming(tcp).await.unwrap() });
        let unix = unix_incoming(bind_unix(&dir.path().join("weft.sock")).unwrap());
        let router = serve::server().layer(gate).add_routes(routes);
        servers.spawn(async move { router.serve_with_incoming(unix).await.unwrap() });
        let _servers = servers;
        Self { id, number, cluster, address, live, slot, description, managers, dir, _servers }
    }

    fn config(&self) -> ManagerConfig {
        let mut config = ManagerConfig::new(
            self.dir.path().join("raft"),
            self.id,
            self.number,
            self.cluster,
            self.address,
            self.live.clone(),
        );
        config.timings.bookmark = BOOKMARK;
        config
    }

    /// Creates a global service on these networks, and waits until `workers` have a task.
    pub async fn runs_on_all(&self, name: &str, workers: &[Self], networks: &[&str]) {
        let usage = |network: &&str| NetworkAttachmentSpec {
            network: (*network).to_owned(),
            aliases: Vec::new(),
        };
        let spec = ServiceSpec {
            name: name.to_owned(),
            container: Some(ContainerSpec {
                image: "rootfs:/x".into(),
                args: vec!["sh".into()],
                env: vec!["PASSWORD=tulip".into()],
                ..Default::default()
            }),
            mode: Some(ServiceMode { mode: Some(Mode::Global(Global {})) }),
            networks: networks.iter().map(usage).collect(),
            ..Default::default()
        };
        let mut client = ServiceServiceClient::new(self.local());
        let request = CreateServiceRequest { spec: Some(spec), ..Default::default() };
        client.create(request).await.unwrap();
        let manager = self.manager();
        wait_for("a task on each worker", || async {
            let state = manager.view();
            let nodes: BTreeSet<_> = state.tasks().filter_map(|task| task.node).collect();
            workers.iter().all(|worker| nodes.contains(&worker.id)).then_some(())
        })
        .await;
    }

    pub fn manager(&self) -> Manager {
        Manager::clone(&self.slot.load_full().expect("a manager"))
    }

    /// Connects to this node as its local administrator.
    pub fn local(&self) -> Channel {
        unix_channel(&self.dir.path().join("weft.sock"))
    }

    /// Connects to `other` with this node's certificate.
    pub fn channel_to(&self, other: &Self) -> Channel {
        // Workers also connect to their managers without checking the node ID.
        weft_identity::member_channel(&self.live, &host_port(other.address), &other.id.to_string())
    }

    /// Opens a session through `via`.
    pub async fn session(&self, via: &Self) -> Result<Session, Status> {
        self.session_of(via, &format!("boot of {}", self.id.short())).await
    }

    pub async fn session_of(&self, via: &Self, boot_id: &str) -> Result<Session, Status> {
        let raft_incarnation = self.slot.load().as_ref().map(|manager| manager.raft_incarnation());
        let hello = session_request::Hello {
            description: Some(description(&self.description)),
            boot_id: boot_id.to_owned(),
            raft_incarnation: raft_incarnation.unwrap_or_default(),
        };
        Session::open(self.channel_to(via), hello).await
    }
}

fn random_id() -> [u8; 32] {
    let (a, b) = (new_secret(), new_secret());
    let mut id = [0; 32];
    id[..16].copy_from_slice(&a);
    id[16..].copy_from_slice(&b);
    id
}

pub fn host_port(address: SocketAddr) -> HostPort {
    address.to_string().parse().unwrap()
}

fn session_message(request: session_request::Request) -> SessionRequest {
    SessionRequest { request: Some(request) }
}

impl Session {
    async fn open(channel: Channel, hello: session_request::Hello) -> Result<Self, Status> {
        let (to_manager, requests) = mpsc::channel(16);
        to_manager.send(session_message(session_request::Request::Hello(hello))).await.unwrap();
        let mut client = DispatcherServiceClient::new(channel);
        let opened = client.session(Request::new(ReceiverStream::new(requests))).await?;
        let mut beats = JoinSet::new();
        let sender = to_manager.clone();
        beats.spawn(async move {
            let beat = session_request::Request::Heartbeat(session_request::Heartbeat {});
            let mut every = tokio::time::interval(HEARTBEAT);
            while sender.send(session_message(beat.clone())).await.is_ok() {
                every.tick().await;
            }
        });
        let mut session = Self {
            welcome: session_response::Welcome::default(),
            assignments: Assignments::default(),
            to_manager,
            from_manager: opened.into_inner(),
            _beats: beats,
        };
        match session.message().await? {
            Some(session_response::Response::Welcome(welcome)) => session.welcome = welcome,
            other => panic!("a session begins with a welcome, not {other:?}"),
        }
        session.next().await?;
        Ok(session)
    }

    async fn message(&mut self) -> Result<Option<session_response::Response>, Status> {
        let message = tokio::time::timeout(PATIENCE, self.from_manager.message());
        let message = message.await.expect("the manager says nothing")?;
        Ok(message.and_then(|message| message.response))
    }

    /// Reads the next assignments and acknowledges them, or returns the number of acknowledged
    /// reports.
    pub async fn next(&mut self) -> Result<Option<u64>, Status> {
        match self.message().await? {
            Some(session_response::Response::Assignments(wire)) => {
                let update = AssignmentsUpdate::from_wire(&wire).unwrap().update;
                if update.complete {
                    self.assignments = Assignments::default();
                } else {
                    assert_eq!(update.applies_to, self.assignments.revision, "a gap");
                }
                self.assignments.take(update.changes, update.results_in);
                let applied = session_request::Applied { revision: update.results_in };
                let applied = session_request::Request::Applied(applied);
                let _ = self.to_manager.send(session_message(applied)).await;
                Ok(None)
            }
            Some(session_response::Response::ReportsTaken(number)) => Ok(Some(number)),
            other => panic!("unexpected in a session: {other:?}"),
        }
    }

    pub async fn report(&self, reports: &Reports) {
        let reports = session_request::Request::Reports(reports.to_wire());
        self.to_manager.send(session_message(reports)).await.unwrap();
    }

    /// Returns the error with which the session ends.
    pub async fn end(mut self) -> Status {
        loop {
            if let Err(status) = self.next().await {
                return status;
            }
        }
    }
}
