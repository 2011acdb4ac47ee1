//! Test nodes in one process: real stores in temporary directories, and real listeners on the
//! loopback interface and on unix sockets, but only the parts of a daemon that the services need.

use std::{
    future::Future,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use futures::stream::BoxStream;
use tempfile::TempDir;
use tokio::{net::TcpListener, sync::mpsc, task::JoinSet, time::Instant};
use tokio_stream::{StreamExt as _, wrappers::ReceiverStream};
use tonic::{Code, Request, Response, Status, Streaming, service::Routes, transport::Channel};
use weft_identity::{
    AcceptLimits, HostPort, Identity, LiveIdentity, NodeKey, bind_unix, serve, unix_channel,
    unix_incoming,
};
use weft_manager::admit::{Consent, admit_each};
use weft_manager::{
    Manager, ManagerConfig, ManagerSlot,
    api::add_services,
    ca::{Authority, Subject, join_token, new_secret},
    clock::{Clock as _, SystemClock},
    gate::{AuthorizationLayer, ClusterFacts, ClusterFactsSource},
    manager::new_cluster,
};
use weft_model::{
    Assignments, ClusterId, Command, NodeId, TaskId, TaskState,
    command::{NewNode, TaskReport},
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
        self, AgentLinksRequest, AgentLogsRequest, Container, DoctorRequest, DoctorResponse,
        ExecRequest, ExecResponse, GetContainerRequest, GetContainerResponse,
        IssueCertificateRequest, IssueCertificateResponse, KillContainerRequest,
        KillContainerResponse, LogRecord, LogStream, NodeLinksResponse, ProbeRequest,
        ProbeResponse, ProbedPort, RenewCertificateRequest, SessionRequest, SessionResponse,
        StopContainerRequest, StopContainerResponse, TunnelPeer,
        agent_service_server::{AgentService, AgentServiceServer},
        dispatcher_service_client::DispatcherServiceClient,
        exec_request, exec_response,
        join_service_client::JoinServiceClient,
        service_mode::{Global, Mode},
        session_request, session_response,
    },
};

/// Builds a message of the API: the given fields are converted with `into`, the others are empty.
macro_rules! wire {
    ($message:ident { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        #[allow(unused_mut)]
        let mut message = weft_proto::v1::$message::default();
        $(message.$field = wire!(@ $field $($value)?).into();)*
        message
    }};
    (@ $field:ident) => { $field };
    (@ $field:ident $value:expr) => { $value };
}
pub(crate) use wire;

/// Defines methods that return clients of a node's local administrator.
macro_rules! clients {
    ($($method:ident: $module:ident::$client:ident,)*) => {$(
        pub fn $method(&self) -> v1::$module::$client<Channel> {
            v1::$module::$client::new(self.local())
        }
    )*};
}

type Answer<T> = Result<Response<T>, Status>;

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
    type LogsStream = BoxStream<'static, Result<LogRecord, Status>>;
    type ExecStream = BoxStream<'static, Result<ExecResponse, Status>>;

    async fn logs(&self, request: Request<AgentLogsRequest>) -> Answer<Self::LogsStream> {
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
        Ok(Response::new(Box::pin(lines)))
    }

    async fn get_container(
        &self,
        request: Request<GetContainerRequest>,
    ) -> Answer<GetContainerResponse> {
        let container = Container { id: request.into_inner().container, ..Container::default() };
        Ok(Response::new(GetContainerResponse { container: Some(container) }))
    }

    async fn stop_container(
        &self,
        request: Request<StopContainerRequest>,
    ) -> Answer<StopContainerResponse> {
        let container_id = request.into_inner().container;
        Ok(Response::new(StopContainerResponse { container_id }))
    }

    async fn kill_container(
        &self,
        request: Request<KillContainerRequest>,
    ) -> Answer<KillContainerResponse> {
        let KillContainerRequest { container, signal, .. } = request.into_inner();
        let container_id = format!("{container} {signal}");
        Ok(Response::new(KillContainerResponse { container_id }))
    }

    /// Simulates a command that copies its input to its output until the input ends.
    async fn exec(&self, request: Request<Streaming<ExecRequest>>) -> Answer<Self::ExecStream> {
        use exec_request::Request as Said;
        use exec_response::Response as Reply;
        let answer = |answer| Ok(ExecResponse { response: Some(answer) });
        let answers = request.into_inner().map(move |said| match said?.request {
            Some(Said::Start(start)) => answer(Reply::Stderr(start.container.into_bytes())),
            Some(Said::Stdin(data)) => answer(Reply::Stdout(data)),
            Some(Said::StdinClosed(_)) => answer(Reply::ExitCode(7)),
            Some(Said::Signal(number)) => answer(Reply::ExitCode(number.cast_signed())),
            Some(Said::Resize(_)) | None => answer(Reply::Started(true)),
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn edge_stats(
        &self,
        _: Request<weft_proto::v1::EdgeStatsRequest>,
    ) -> Answer<weft_proto::v1::EdgeStatsResponse> {
        Err(Status::unimplemented(""))
    }

    async fn edge_logs(
        &self,
        _: Request<weft_proto::v1::RouteLogsRequest>,
    ) -> Answer<weft_proto::v1::RouteLogsResponse> {
        Err(Status::unimplemented(""))
    }

    async fn edge_probe(
        &self,
        _: Request<weft_proto::v1::EdgeProbeRequest>,
    ) -> Answer<weft_proto::v1::RouteLogsResponse> {
        Err(Status::unimplemented(""))
    }

    async fn kept_logs(
        &self,
        _: Request<weft_proto::v1::KeptLogsRequest>,
    ) -> Answer<weft_proto::v1::KeptLogsResponse> {
        Err(Status::unimplemented(""))
    }

    async fn links(&self, _: Request<AgentLinksRequest>) -> Answer<NodeLinksResponse> {
        let hostname = "a peer of the agent".to_owned();
        let peers = vec![TunnelPeer { hostname, ..TunnelPeer::default() }];
        Ok(Response::new(NodeLinksResponse { peers, ..NodeLinksResponse::default() }))
    }

    async fn probe(&self, request: Request<ProbeRequest>) -> Answer<ProbeResponse> {
        let fix = format!("for {}", request.get_ref().address);
        let port = |port: &u32| ProbedPort { port: *port, fix: fix.clone(), ..Default::default() };
        let own_ports = request.get_ref().own_ports.iter().map(port).collect();
        Ok(Response::new(ProbeResponse { own_ports }))
    }

    async fn doctor(&self, _: Request<DoctorRequest>) -> Answer<DoctorResponse> {
        Ok(Response::new(DoctorResponse::default()))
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

pub async fn until(what: &str, holds: impl Fn() -> bool) {
    wait_for(what, || std::future::ready(holds().then_some(()))).await;
}

/// Returns the error with which a stream ends.
pub async fn error_of<T>(stream: &mut Streaming<T>) -> Status {
    let end = async {
        while stream.message().await?.is_some() {}
        Ok::<_, Status>(())
    };
    let end = tokio::time::timeout(PATIENCE, end).await.expect("the stream goes on");
    end.expect_err("the stream ends without a reason")
}

pub async fn list_nodes(channel: Channel) -> Result<Vec<v1::Node>, Status> {
    let mut client = v1::node_service_client::NodeServiceClient::new(channel);
    Ok(client.list(wire!(ListNodesRequest {})).await?.into_inner().nodes)
}

pub fn running(task: TaskId) -> TaskReport {
    TaskReport {
        task,
        state: TaskState::Running,
        message: "started".into(),
        error: String::new(),
        exit_code: None,
        pid: 42,
        released: false,
        unhealthy: false,
        prepared: false,
        unready: false,
        primary: false,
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

/// Checks the code of an error and that its message contains `words`; returns the hint.
#[track_caller]
pub fn refused_for<T: std::fmt::Debug>(
    result: Result<T, Status>,
    code: Code,
    words: &str,
) -> String {
    let (message, hint) = refused(result, code);
    assert!(message.contains(words), "{message} lacks {words}");
    hint
}

impl Node {
    clients! {
        nodes: node_service_client::NodeServiceClient,
        networks: network_service_client::NetworkServiceClient,
        services: service_service_client::ServiceServiceClient,
        tasks: task_service_client::TaskServiceClient,
        stacks: stack_service_client::StackServiceClient,
        containers: task_container_service_client::TaskContainerServiceClient,
        watches: watch_service_client::WatchServiceClient,
    }

    pub async fn first() -> Self {
        Self::first_of(ClusterSpec::default()).await
    }

    pub async fn first_of(spec: ClusterSpec) -> Self {
        let cluster = ClusterId::from_bytes(rand::random());
        let id = NodeId::from_bytes(rand::random());
        let now = SystemTime::now();
        let authority = Authority::create(&cluster.to_string(), now).unwrap();
        let subject = Subject { role: weft_identity::Role::Manager, node_id: id.to_string() };
        let identity = authority.issue_identity(&subject, VALIDITY, now).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (live, description) = (LiveIdentity::new(identity), describe("n1", address));
        let node = Self::serve(id, 1, cluster, live, description, listener);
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
        let token = join_token(&cluster.root_certificate, secret).to_string();
        let csr = key.csr_der().unwrap();
        wire!(IssueCertificateRequest { token, csr, description: description(node) })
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
        client.issue_certificate(request).await.map(Response::into_inner)
    }

    pub fn identity_of(&self, answer: &IssueCertificateResponse, key: &NodeKey) -> Identity {
        let root = self.manager().view().cluster().unwrap().root_certificate.clone();
        Identity::from_pem(&answer.certificate, &key.pem(), &root).unwrap()
    }

    /// Opens an empty store, which the leader then adds to the cluster.
    pub async fn become_manager(&self) {
        self.slot.store(Some(Arc::new(Manager::open(self.config()).await.unwrap())));
    }

    /// Renews the certificate through `via` and returns its role.
    pub async fn renew(&self, via: &Self) -> Result<weft_identity::Role, Status> {
        let key = NodeKey::generate().unwrap();
        let mut client = JoinServiceClient::new(self.channel_to(via));
        let request = RenewCertificateRequest { csr: key.csr_der().unwrap() };
        let answer = client.renew_certificate(request).await?.into_inner();
        let identity =
            Identity::from_pem(&answer.certificate, &key.pem(), &answer.root_certificate).unwrap();
        let role = identity.subject().role;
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
        let slot = ManagerSlot::default();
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
        let (dir, live) = (self.dir.path().join("raft"), self.live.clone());
        let mut config =
            ManagerConfig::new(dir, self.id, self.number, self.cluster, self.address, live);
        config.timings.bookmark = BOOKMARK;
        config.timings.history = BOOKMARK;
        config
    }

    /// Creates a global service on these networks, and waits until `workers` have a task.
    pub async fn runs_on_all(&self, name: &str, workers: &[Self], networks: &[&str]) {
        let usage = |network: &&str| wire!(NetworkAttachmentSpec { network: *network });
        let (args, env) = (["sh".to_owned()], ["PASSWORD=tulip".to_owned()]);
        let container = wire!(ContainerSpec { image: "rootfs:/x", args, env });
        let mode = wire!(ServiceMode { mode: Mode::Global(Global {}) });
        let networks: Vec<_> = networks.iter().map(usage).collect();
        self.create_service(wire!(ServiceSpec { name, container, mode, networks })).await.unwrap();
        let has_task =
            |worker: &Self| self.manager().view().tasks().any(|task| task.node == Some(worker.id));
        until("a task on each worker", || workers.iter().all(has_task)).await;
    }

    pub async fn create_service(&self, spec: v1::ServiceSpec) -> Result<v1::Service, Status> {
        let answer = self.services().create(wire!(CreateServiceRequest { spec })).await?;
        Ok(answer.into_inner().service.unwrap())
    }

    pub async fn create_network(
        &self,
        spec: v1::NetworkSpec,
        request_id: &str,
    ) -> Result<v1::Network, Status> {
        let answer =
            self.networks().create(wire!(CreateNetworkRequest { spec, request_id })).await?;
        Ok(answer.into_inner().network.unwrap())
    }

    pub async fn add_network(&self, name: &str) -> v1::Network {
        self.create_network(wire!(NetworkSpec { name }), "").await.unwrap()
    }

    pub async fn set_role(&self, node: &str, role: v1::Role) -> Result<(), Status> {
        let request = wire!(UpdateNodeRequest { node, role: i32::from(role) });
        self.nodes().update(request).await.map(drop)
    }

    /// Writes a command to the store, past the API.
    pub async fn write(&self, command: Command) {
        let (view, now) = (self.manager().view(), SystemClock.now());
        let admitted = admit_each(&view, vec![command], now, &Consent::default()).unwrap();
        self.manager().store().propose(admitted).await.unwrap().1.into_result().unwrap();
    }

    /// Connects to this node with the certificate of an API client.
    pub fn channel_of(&self, client: &LiveIdentity) -> Channel {
        weft_identity::channel(client, &host_port(self.address))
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
                let applied = session_request::Applied { revision: update.results_in };
                update.apply_to(&mut self.assignments);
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
