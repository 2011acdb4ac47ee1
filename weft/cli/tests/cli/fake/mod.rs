//! A fake daemon on a real unix socket, with responses set by the test.

/// Implements a service for [`Fake`]. A method gets the message of its request, returns that of its
/// response, and fails with `?` or `return Err(status)`.
macro_rules! serve {
    ($service:ident, $fake:ident, {
        $(type $stream:ident = $items:ty;)*
        $(fn $name:ident($request:ident: $takes:ty $(,)?) -> $gives:ty { $($body:tt)* })*
    }) => {
        #[tonic::async_trait]
        impl $service for Fake {
            $(type $stream = $items;)*
            $(#[allow(unused_mut, unused_variables, reason = "not every method needs both")]
            async fn $name(&self, request: tonic::Request<$takes>) -> Result<tonic::Response<$gives>, Status> {
                let ($fake, mut $request) = (self, request.into_inner());
                let response: $gives = { $($body)* };
                Ok(tonic::Response::new(response))
            })*
        }
    };
}

mod images;

use std::{
    collections::VecDeque,
    io::Write,
    path::PathBuf,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard},
};

use tokio::{net::UnixListener, sync::mpsc, task::JoinHandle};
use tokio_stream::{
    Stream, StreamExt,
    wrappers::{UnboundedReceiverStream, UnixListenerStream},
};
use tonic::{Status, Streaming, transport::Server};
use weft_cli::{
    commands::{Context, Terminal},
    error::CliError,
    parse::{ParseError, read},
};
use weft_client::Client;
use weft_image::auth::ConfigFile;
use weft_proto::v1::{
    cluster_service_server::{ClusterService, ClusterServiceServer},
    container_service_server::{ContainerService, ContainerServiceServer},
    image_service_server::ImageServiceServer,
    local_network_service_server::{LocalNetworkService, LocalNetworkServiceServer},
    network_service_server::{NetworkService, NetworkServiceServer},
    node_service_server::{NodeService, NodeServiceServer},
    service_image_service_server::ServiceImageServiceServer,
    service_service_server::{ServiceService, ServiceServiceServer},
    task_service_server::{TaskService, TaskServiceServer},
    volume_service_server::VolumeServiceServer,
    watch_service_server::{WatchService, WatchServiceServer},
    *,
};

type Changes = mpsc::UnboundedReceiver<Result<WatchResponse, Status>>;
type BoxStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Responses of the daemon, and the requests it received.
#[derive(Default)]
pub struct State {
    pub nodes: Vec<Node>,
    pub networks: Vec<Network>,
    pub services: Vec<Service>,
    pub tasks: Vec<Task>,
    pub containers: Vec<Container>,
    pub info: InfoResponse,
    pub token: JoinTokenResponse,
    /// Errors for the next writes.
    pub refuse: VecDeque<Status>,
    /// Streams for the next calls of Watch.
    pub watches: VecDeque<Changes>,
    /// Revisions that Watch was called with.
    pub resumed: Vec<u64>,
    pub logs: Vec<ServiceLogsResponse>,
    /// Responses of exec after the start.
    pub exec: Vec<ExecResponse>,
    pub request_ids: Vec<String>,
    pub created: Vec<ServiceSpec>,
    pub updated: Vec<UpdateServiceRequest>,
    pub created_networks: Vec<NetworkSpec>,
    pub node_updates: Vec<UpdateNodeRequest>,
    /// Nodes with requested key rotations.
    pub rotated: Vec<String>,
    /// Links by node; other nodes do not respond.
    pub links: Vec<(String, NodeLinksResponse)>,
    pub inits: Vec<InitRequest>,
    pub cluster_updates: Vec<UpdateClusterRequest>,
    /// Responses for the next inspections of the cluster.
    pub inspections: VecDeque<InspectClusterResponse>,
    pub root_rotations: Vec<RotateRootRequest>,
    pub execs: Vec<ExecRequest>,
    pub killed: Vec<KillContainerRequest>,
    /// Networks of the node itself.
    pub local: Vec<Network>,
    pub created_local: Vec<NetworkSpec>,
    pub connected: Vec<ConnectNetworkRequest>,
    pub disconnected: Vec<DisconnectNetworkRequest>,
    /// Specs given to `run` and `create`.
    pub runs: Vec<RunSpec>,
    /// Container operations in order, such as "start web".
    pub operations: Vec<String>,
    /// Responses of attach after the container was started.
    pub attached: Vec<AttachContainerResponse>,
    pub refuse_start: VecDeque<Status>,
    pub images: Vec<(Image, String)>,
    /// Responses of the next pulls; other images are not found.
    pub pulls: VecDeque<Vec<PullImageResponse>>,
    pub pulled: Vec<PullImageRequest>,
    pub pushed: Vec<PushImageRequest>,
    pub loaded: Vec<u8>,
    pub logins: Vec<RegistryLoginRequest>,
    pub identity_token: String,
    pub volumes: Vec<Volume>,
    pub created_volumes: Vec<CreateVolumeRequest>,
}

#[derive(Clone, Default)]
pub struct Fake(Arc<Mutex<State>>);

impl Fake {
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    /// Records the request ID of a write, and returns the next error, if any.
    fn write(&self, request_id: &str) -> Result<MutexGuard<'_, State>, Status> {
        let mut state = self.state();
        state.request_ids.push(request_id.to_owned());
        match state.refuse.pop_front() {
            Some(status) => Err(status),
            None => Ok(state),
        }
    }

    /// Returns a sender for the stream of the next Watch.
    pub fn watch(&self) -> mpsc::UnboundedSender<Result<WatchResponse, Status>> {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.state().watches.push_back(receiver);
        sender
    }
}

/// A running fake daemon; it stops when dropped.
pub struct Daemon {
    pub fake: Fake,
    pub uri: String,
    server: JoinHandle<()>,
    dir: tempfile::TempDir,
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.server.abort();
    }
}

impl Daemon {
    pub fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path: PathBuf = dir.path().join("weft.sock");
        let listener = UnixListener::bind(&path).unwrap();
        let fake = Fake::default();
        let router = Server::builder()
            .add_service(ClusterServiceServer::new(fake.clone()))
            .add_service(NodeServiceServer::new(fake.clone()))
            .add_service(NetworkServiceServer::new(fake.clone()))
            .add_service(LocalNetworkServiceServer::new(fake.clone()))
            .add_service(ServiceServiceServer::new(fake.clone()))
            .add_service(TaskServiceServer::new(fake.clone()))
            .add_service(ContainerServiceServer::new(fake.clone()))
            .add_service(ImageServiceServer::new(fake.clone()))
            .add_service(ServiceImageServiceServer::new(fake.clone()))
            .add_service(VolumeServiceServer::new(fake.clone()))
            .add_service(WatchServiceServer::new(fake.clone()));
        let server = tokio::spawn(async move {
            router.serve_with_incoming(UnixListenerStream::new(listener)).await.unwrap();
        });
        Self { fake, uri: format!("unix://{}", path.display()), server, dir }
    }

    /// Path of Docker's configuration file of the user.
    pub fn docker_config(&self) -> PathBuf {
        self.dir.path().join("config.json")
    }

    /// Runs a command line like the binary.
    pub async fn run(&self, line: &str) -> Outcome {
        self.run_on(Terminal::default(), line).await
    }

    /// Runs a command line with the given streams being terminals.
    pub async fn run_on(&self, terminal: Terminal, line: &str) -> Outcome {
        let words = weft_docker_types::values::words(&format!("weft -H {} {line}", self.uri));
        let argv: Vec<_> = words.unwrap().0.into_iter().map(Into::into).collect();
        let cli = match read(&argv, std::convert::identity) {
            Ok(cli) => cli,
            Err(ParseError::Unsupported(error)) => return Outcome::of(Err(error), vec![], vec![]),
            Err(ParseError::Clap(_, error)) => panic!("{error}"),
        };
        let client = Client::connect(&cli.connection.into()).await.unwrap();
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let mut context = Context {
            out: &mut out,
            err: &mut err,
            terminal,
            now: || jiff::Timestamp::from_second(NOW).unwrap(),
            docker_config: Some(ConfigFile::new(self.docker_config())),
            warnings: Default::default(),
        };
        let result = Box::pin(weft_cli::commands::run(&client, cli.command, &mut context)).await;
        Outcome::of(result, out, err)
    }
}

/// Current time of all tests, in seconds since the epoch.
pub const NOW: i64 = 1_800_000_000;

/// Returns the time `seconds` after [`NOW`].
pub fn at(seconds: i64) -> Option<weft_proto::well_known::Timestamp> {
    Some(weft_proto::well_known::Timestamp { seconds: NOW + seconds, nanos: 0 })
}

#[derive(Debug)]
pub struct Outcome {
    pub code: u8,
    pub out: String,
    pub err: String,
}

impl Outcome {
    fn of(result: Result<(), CliError>, out: Vec<u8>, mut err: Vec<u8>) -> Self {
        let code = match &result {
            Ok(()) => 0,
            Err(error) => {
                error.report(&mut err as &mut dyn Write);
                error.exit_code()
            }
        };
        let text = |bytes| String::from_utf8(bytes).unwrap();
        Self { code, out: text(out), err: text(err) }
    }
}

fn found<T>(item: Option<T>, kind: &str, name: &str) -> Result<T, Status> {
    item.ok_or_else(|| Status::not_found(format!("no {kind} {name:?}")))
}

fn stream<T: Send + 'static>(messages: Vec<T>) -> BoxStream<T> {
    Box::pin(tokio_stream::iter(messages.into_iter().map(Ok)))
}

fn unimplemented<T>() -> Result<T, Status> {
    Err(Status::unimplemented("the fake does not know this"))
}

serve!(ClusterService, fake, {
    type BackupStream = BoxStream<BackupResponse>;

    fn backup(request: BackupRequest) -> Self::BackupStream {
        unimplemented()?
    }
    fn restore(request: Streaming<RestoreRequest>) -> RestoreResponse {
        unimplemented()?
    }
    fn init(request: InitRequest) -> InitResponse {
        fake.state().inits.push(request);
        InitResponse {
            node_id: "n1".into(),
            warnings: Vec::new(),
            cluster_id: "c1".into(),
            worker_token: "WFTKN-1-aaa-bbb".into(),
            addr: "10.0.0.1:2377".into(),
            ..Default::default()
        }
    }
    fn join(request: JoinRequest) -> JoinResponse {
        let role = if request.token.ends_with('m') { Role::Manager } else { Role::Worker };
        JoinResponse { node_id: "n2".into(), role: role.into(), ..Default::default() }
    }
    fn leave(request: LeaveRequest) -> LeaveResponse {
        LeaveResponse::default()
    }
    fn info(request: InfoRequest) -> InfoResponse {
        fake.state().info.clone()
    }
    fn inspect(request: InspectClusterRequest) -> InspectClusterResponse {
        fake.state().inspections.pop_front().map_or_else(unimplemented, Ok)?
    }
    fn rotate_root(request: RotateRootRequest) -> RotateRootResponse {
        let mut state = fake.write(&request.request_id)?;
        state.root_rotations.push(request);
        let root_rotation = state.inspections.front().and_then(|next| next.root_rotation.clone());
        RotateRootResponse { root_rotation }
    }
    fn update(request: UpdateClusterRequest) -> UpdateClusterResponse {
        let mut state = fake.write(&request.request_id)?;
        state.cluster_updates.push(request);
        UpdateClusterResponse::default()
    }
    fn reconnect(request: ReconnectRequest) -> ReconnectResponse {
        unimplemented()?
    }
    fn unlock(request: UnlockRequest) -> UnlockResponse {
        unimplemented()?
    }
    fn unlock_key(request: UnlockKeyRequest) -> UnlockKeyResponse {
        drop(fake.write(&request.request_id)?);
        let key = if request.rotate { "WFTKEY-1-new" } else { "WFTKEY-1-old" };
        UnlockKeyResponse { key: key.into() }
    }
    fn join_token(request: JoinTokenRequest) -> JoinTokenResponse {
        let state = fake.write(&request.request_id)?;
        state.token.clone()
    }
    fn client_certificate(request: ClientCertificateRequest) -> ClientCertificateResponse {
        assert!(!request.csr.is_empty());
        ClientCertificateResponse {
            certificate: "CERT\n".into(),
            root_certificate: "ROOT\n".into(),
            expires_at: None,
        }
    }
    fn list_client_certificates(
        request: ListClientCertificatesRequest,
    ) -> ListClientCertificatesResponse {
        ListClientCertificatesResponse::default()
    }
    fn revoke_client_certificate(
        request: RevokeClientCertificateRequest,
    ) -> RevokeClientCertificateResponse {
        let serials = vec![request.certificate];
        RevokeClientCertificateResponse { serials, warnings: Vec::new() }
    }
});

serve!(NodeService, fake, {
    fn list(request: ListNodesRequest) -> ListNodesResponse {
        ListNodesResponse { nodes: fake.state().nodes.clone(), ..Default::default() }
    }
    fn get(request: GetNodeRequest) -> GetNodeResponse {
        let state = fake.state();
        let name = if request.node == "self" { state.info.node_id.clone() } else { request.node };
        let node = state.nodes.iter().find(|node| node.hostname == name || node.id == name);
        GetNodeResponse { node: Some(found(node, "node", &name)?.clone()), in_raft: None }
    }
    fn update(request: UpdateNodeRequest) -> UpdateNodeResponse {
        let mut state = fake.write(&request.request_id)?;
        if request.role == Some(Role::Manager.into())
            && let Some(node) = state.nodes.iter_mut().find(|node| node.hostname == request.node)
        {
            node.manager = Some(ManagerStatus { voter: true, ..ManagerStatus::default() });
        }
        state.node_updates.push(request);
        UpdateNodeResponse::default()
    }
    fn remove(request: RemoveNodeRequest) -> RemoveNodeResponse {
        drop(fake.write(&request.request_id)?);
        RemoveNodeResponse::default()
    }
    fn rotate_key(request: RotateKeyRequest) -> RotateKeyResponse {
        let mut state = fake.write(&request.request_id)?;
        let node = state.nodes.iter().find(|node| node.hostname == request.node);
        found(node, "node", &request.node)?;
        state.rotated.push(request.node);
        RotateKeyResponse::default()
    }
    fn links(request: NodeLinksRequest) -> NodeLinksResponse {
        let asked = request.node;
        let state = fake.state();
        let links = state.links.iter().find(|(node, _)| *node == asked);
        let (_, links) = links.ok_or_else(|| Status::unavailable("it does not answer"))?;
        links.clone()
    }
});

serve!(NetworkService, fake, {
    fn create(request: CreateNetworkRequest) -> CreateNetworkResponse {
        let mut state = fake.write(&request.request_id)?;
        state.created_networks.extend(request.spec);
        let network = Network { id: "ab".repeat(32), ..Default::default() };
        CreateNetworkResponse { network: Some(network) }
    }
    fn list(request: ListNetworksRequest) -> ListNetworksResponse {
        ListNetworksResponse { networks: fake.state().networks.clone(), ..Default::default() }
    }
    fn get(request: GetNetworkRequest) -> GetNetworkResponse {
        let name = request.network;
        let state = fake.state();
        let network = state.networks.iter().find(|n| n.spec.as_ref().unwrap().name == name);
        let network = found(network, "network", &name)?.clone();
        GetNetworkResponse { network: Some(network) }
    }
    fn remove(request: RemoveNetworkRequest) -> RemoveNetworkResponse {
        drop(fake.write(&request.request_id)?);
        RemoveNetworkResponse::default()
    }
    fn prune(request: PruneNetworksRequest) -> PruneNetworksResponse {
        drop(fake.write(&request.request_id)?);
        PruneNetworksResponse { removed: vec!["blue".into()] }
    }
});

serve!(ServiceService, fake, {
    type LogsStream = BoxStream<ServiceLogsResponse>;

    fn create(request: CreateServiceRequest) -> CreateServiceResponse {
        let mut state = fake.write(&request.request_id)?;
        state.created.extend(request.spec);
        CreateServiceResponse { service: state.services.first().cloned() }
    }
    fn plan_update(request: UpdateServiceRequest) -> PlanUpdateResponse {
        unimplemented()?
    }
    fn list(request: ListServicesRequest) -> ListServicesResponse {
        ListServicesResponse { services: fake.state().services.clone(), ..Default::default() }
    }
    fn get(request: GetServiceRequest) -> GetServiceResponse {
        let name = request.service;
        let state = fake.state();
        let service = state
            .services
            .iter()
            .find(|service| service.id == name || service.spec.as_ref().unwrap().name == name);
        let service = found(service, "service", &name)?.clone();
        GetServiceResponse { service: Some(service) }
    }
    fn update(request: UpdateServiceRequest) -> UpdateServiceResponse {
        let mut state = fake.write(&request.request_id)?;
        let mut service = state.services.first().cloned().unwrap();
        service.spec.clone_from(&request.spec);
        state.updated.push(request);
        UpdateServiceResponse { service: Some(service) }
    }
    fn rollback(request: RollbackServiceRequest) -> RollbackServiceResponse {
        let state = fake.write(&request.request_id)?;
        RollbackServiceResponse { service: state.services.first().cloned() }
    }
    fn run(request: RunServiceRequest) -> RunServiceResponse {
        unimplemented()?
    }
    fn rebalance(request: RebalanceServiceRequest) -> RebalanceServiceResponse {
        unimplemented()?
    }
    fn run_command(request: RunCommandRequest) -> RunServiceResponse {
        unimplemented()?
    }
    fn remove(request: RemoveServiceRequest) -> RemoveServiceResponse {
        drop(fake.write(&request.request_id)?);
        RemoveServiceResponse::default()
    }
    fn logs(request: ServiceLogsRequest) -> Self::LogsStream {
        stream(fake.state().logs.clone())
    }
});

serve!(TaskService, fake, {
    fn list(request: ListTasksRequest) -> ListTasksResponse {
        ListTasksResponse { tasks: fake.state().tasks.clone(), ..Default::default() }
    }
    fn get(request: GetTaskRequest) -> GetTaskResponse {
        let name = request.task;
        let state = fake.state();
        let task = found(state.tasks.iter().find(|task| task.name == name), "task", &name)?;
        GetTaskResponse { task: Some(task.clone()) }
    }
});

serve!(WatchService, fake, {
    type WatchStream = BoxStream<WatchResponse>;

    fn watch(request: WatchRequest) -> Self::WatchStream {
        let mut state = fake.state();
        state.resumed.push(request.from_revision);
        let unexpected = || Status::failed_precondition("no watch was expected");
        Box::pin(UnboundedReceiverStream::new(state.watches.pop_front().ok_or_else(unexpected)?))
    }
});

serve!(ContainerService, fake, {
    type LogsStream = BoxStream<LogRecord>;
    type ExecStream = BoxStream<ExecResponse>;
    type AttachStream = BoxStream<AttachContainerResponse>;

    fn list(request: ListContainersRequest) -> ListContainersResponse {
        let all = request.all;
        let containers = fake.state().containers.clone();
        let containers = containers.into_iter().filter(|c| all || c.status == "running").collect();
        ListContainersResponse { containers }
    }
    fn get(request: GetContainerRequest) -> GetContainerResponse {
        let name = request.container;
        let state = fake.state();
        let container = state.containers.iter().find(|container| container.name == name);
        let container = found(container, "container", &name)?.clone();
        GetContainerResponse { container: Some(container) }
    }
    fn logs(request: ContainerLogsRequest) -> Self::LogsStream {
        stream(fake.state().logs.iter().filter_map(|l| l.record.clone()).collect())
    }
    fn stop(request: StopContainerRequest) -> StopContainerResponse {
        StopContainerResponse::default()
    }
    fn kill(request: KillContainerRequest) -> KillContainerResponse {
        fake.state().killed.push(request);
        KillContainerResponse::default()
    }
    fn exec(requests: Streaming<ExecRequest>) -> Self::ExecStream {
        let first = requests.next().await.unwrap()?;
        fake.state().execs.push(first);
        let answers = fake.state().exec.clone();
        if answers.is_empty() {
            return Err(Status::not_found("no such container"));
        }
        stream(answers)
    }
    fn create(request: CreateContainerRequest) -> CreateContainerResponse {
        let mut state = fake.write(&request.request_id)?;
        let spec = request.spec.unwrap();
        let name = spec.name.clone();
        state.operations.push(format!("create {name}"));
        state.runs.push(spec);
        let warnings = vec!["no memory limit: no cgroup controller".to_owned()];
        let container_id = "c".repeat(64);
        CreateContainerResponse { container_id, name, warnings }
    }
    fn start(request: StartContainerRequest) -> StartContainerResponse {
        let mut state = fake.write(&request.request_id)?;
        if let Some(status) = state.refuse_start.pop_front() {
            return Err(status);
        }
        state.operations.push(format!("start {}", request.container));
        StartContainerResponse { container_id: request.container }
    }
    fn restart(request: RestartContainerRequest) -> RestartContainerResponse {
        fake.write(&request.request_id)?.operations.push(format!("restart {}", request.container));
        RestartContainerResponse { container_id: request.container }
    }
    fn remove(request: RemoveContainerRequest) -> RemoveContainerResponse {
        let forced = if request.force { " by force" } else { "" };
        let operation = format!("rm {}{forced}", request.container);
        fake.write(&request.request_id)?.operations.push(operation);
        RemoveContainerResponse { container_id: request.container }
    }
    fn wait(request: WaitContainerRequest) -> WaitContainerResponse {
        let operation = format!("wait {}", request.container);
        fake.state().operations.push(operation);
        WaitContainerResponse { exit_code: 7, error: String::new() }
    }
    fn attach(requests: Streaming<AttachContainerRequest>) -> Self::AttachStream {
        let first = requests.next().await.unwrap()?;
        let Some(attach_container_request::Request::Start(start)) = first.request else {
            return Err(Status::invalid_argument("the first message is the start"));
        };
        fake.state().operations.push(format!("attach {} stdin={}", start.container, start.stdin));
        let mut answers = vec![AttachContainerResponse {
            response: Some(attach_container_response::Response::Attached(true)),
        }];
        answers.extend(fake.state().attached.clone());
        stream(answers)
    }
    fn prune(request: PruneContainersRequest) -> PruneContainersResponse {
        drop(fake.write(&request.request_id)?);
        PruneContainersResponse { removed: vec!["old".into()] }
    }
    fn connect_pair(request: ConnectPairRequest) -> ConnectPairResponse {
        drop(fake.write(&request.request_id)?);
        let ends = request.containers.iter().zip(["10.1.1.1/30", "10.1.1.2/30"]);
        let ends = ends.map(|(name, address)| PairEnd {
            container_id: "c".repeat(64),
            container_name: name.clone(),
            interface: "eth1".into(),
            address: address.into(),
        });
        ConnectPairResponse { ends: ends.collect() }
    }
});

serve!(LocalNetworkService, fake, {
    fn create(request: CreateNetworkRequest) -> CreateNetworkResponse {
        let mut state = fake.write(&request.request_id)?;
        state.created_local.push(request.spec.clone().unwrap());
        let network = Network { id: "e".repeat(64), spec: request.spec, ..Default::default() };
        CreateNetworkResponse { network: Some(network) }
    }
    fn list(request: ListNetworksRequest) -> ListNetworksResponse {
        ListNetworksResponse { networks: fake.state().local.clone(), ..Default::default() }
    }
    fn get(request: GetNetworkRequest) -> GetNetworkResponse {
        let name = request.network;
        let state = fake.state();
        let network = state.local.iter().find(|network| {
            network.id.starts_with(&name) || network.spec.as_ref().unwrap().name == name
        });
        let network = found(network, "network", &name)?.clone();
        GetNetworkResponse { network: Some(network) }
    }
    fn remove(request: RemoveNetworkRequest) -> RemoveNetworkResponse {
        let operation = format!("network rm {}", request.network);
        fake.write(&request.request_id)?.operations.push(operation);
        RemoveNetworkResponse { network_id: request.network }
    }
    fn prune(request: PruneNetworksRequest) -> PruneNetworksResponse {
        let state = fake.write(&request.request_id)?;
        let names = state.local.iter().map(|network| network.spec.clone().unwrap().name);
        PruneNetworksResponse { removed: names.collect() }
    }
    fn connect_container(request: ConnectNetworkRequest) -> ConnectNetworkResponse {
        fake.write(&request.request_id)?.connected.push(request.clone());
        ConnectNetworkResponse { network: None }
    }
    fn disconnect_container(request: DisconnectNetworkRequest) -> DisconnectNetworkResponse {
        fake.write(&request.request_id)?.disconnected.push(request.clone());
        DisconnectNetworkResponse {}
    }
});
