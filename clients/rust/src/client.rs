//! Connection to a daemon, with retries while the cluster has no leader.

use std::{
    future::Future,
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{net::UnixStream, time::Instant};
use tonic::{
    Code, Status,
    metadata::{AsciiMetadataValue, MetadataMap},
    service::interceptor::InterceptedService,
    transport::Channel,
};
use weft_proto::{
    convert::{
        access,
        details::reason_of,
        reason::Reason,
        status::{is_no_quorum, is_outcome_unknown, place_of, relayed},
    },
    v1::{
        AccessChange, agent_service_client::AgentServiceClient,
        alert_service_client::AlertServiceClient,
        attachment_service_client::AttachmentServiceClient,
        audit_service_client::AuditServiceClient, binding_service_client::BindingServiceClient,
        cluster_service_client::ClusterServiceClient,
        container_layer_service_client::ContainerLayerServiceClient,
        container_service_client::ContainerServiceClient,
        device_service_client::DeviceServiceClient, event_service_client::EventServiceClient,
        fault_service_client::FaultServiceClient, flow_service_client::FlowServiceClient,
        image_service_client::ImageServiceClient,
        local_fault_service_client::LocalFaultServiceClient,
        local_network_service_client::LocalNetworkServiceClient,
        network_service_client::NetworkServiceClient, node_service_client::NodeServiceClient,
        plugin_service_client::PluginServiceClient, policy_service_client::PolicyServiceClient,
        port_forward_service_client::PortForwardServiceClient,
        problem_service_client::ProblemServiceClient, route_service_client::RouteServiceClient,
        runtime_service_client::RuntimeServiceClient, secret_service_client::SecretServiceClient,
        service_image_service_client::ServiceImageServiceClient,
        service_service_client::ServiceServiceClient, stack_service_client::StackServiceClient,
        task_container_service_client::TaskContainerServiceClient,
        task_service_client::TaskServiceClient, trace_service_client::TraceServiceClient,
        traffic_service_client::TrafficServiceClient, user_service_client::UserServiceClient,
        volume_backup_service_client::VolumeBackupServiceClient,
        volume_move_service_client::VolumeMoveServiceClient,
        volume_service_client::VolumeServiceClient, watch_service_client::WatchServiceClient,
    },
};

use crate::{
    connection::{ConnectOptions, Connection},
    error::{Error, refusal, short_message},
    ssh,
    target::{Home, TargetNode},
    tcp,
};

/// How long a write is retried, with the same request ID, while no manager accepts it. An election
/// takes a second or two.
pub const RETRY_FOR: Duration = Duration::from_secs(10);
/// Pause before the first retry; it doubles each time, up to [`MAX_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Maximum size of a response; the list of all tasks of a large cluster fits.
const MAX_ANSWER: usize = 256 * 1024 * 1024;

/// A connected client.
#[derive(Debug, Clone)]
pub struct Client {
    channel: Channel,
    connection: Arc<Connection>,
    typed: Option<String>,
    options: Arc<ConnectOptions>,
    target: TargetNode,
    /// Shared by all clones; `None` unless somebody takes them.
    access_changes: Option<Arc<Mutex<Vec<AccessChange>>>>,
    ask: Option<fn(&Status) -> bool>,
}

/// Calls a method with [`Client::retry`]: `retry!(client, nodes.get(request))`.
#[macro_export]
macro_rules! retry {
    ($client:expr, $stub:ident.$method:ident($request:expr)) => {{
        let (client, request): (&$crate::Client, _) = ($client, $request);
        client.retry(move || {
            let (mut stub, request) = (client.$stub(), Clone::clone(&request));
            async move { stub.$method(request).await }
        })
    }};
}

/// Like [`retry!`], but awaits the answer, and returns an [`Error`] about `what`.
#[macro_export]
macro_rules! call {
    ($client:expr, $what:expr, $stub:ident.$method:ident($request:expr)) => {{
        let what: &str = $what;
        let answer = $crate::retry!($client, $stub.$method($request)).await;
        answer.map_err(|status| $client.refused(what, &status))
    }};
}

/// Like [`call!`], without retries.
#[macro_export]
macro_rules! once {
    ($client:expr, $what:expr, $stub:ident.$method:ident($request:expr)) => {{
        let answer = $client.$stub().$method($request).await;
        answer.map(|answer| answer.into_inner()).map_err(|status| $client.refused($what, &status))
    }};
}

/// Returns the objects of all pages of a list. The stub and the field of the answer have one name.
#[macro_export]
macro_rules! pages {
    ($client:expr, $what:expr, $objects:ident, $request:expr) => {{
        let (mut request, mut all) = ($request, Vec::new());
        request.page_size = 1_000;
        loop {
            let page = match $crate::call!($client, $what, $objects.list(request.clone())) {
                Ok(page) => page,
                Err(error) => break Err(error),
            };
            all.extend(page.$objects);
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                break Ok(all);
            }
        }
    }};
}

macro_rules! stubs {
    ($($(#[$doc:meta])* $name:ident -> $stub:ident;)*) => {
        impl Client {
            $($(#[$doc])*
            pub fn $name(&self) -> $stub<InterceptedService<Channel, TargetNode>> {
                $stub::with_interceptor(self.channel.clone(), self.target.clone())
                    .max_decoding_message_size(MAX_ANSWER)
            })*
        }
    };
}

stubs! {
    cluster -> ClusterServiceClient;
    nodes -> NodeServiceClient;
    networks -> NetworkServiceClient;
    /// Networks of the connected node.
    local_networks -> LocalNetworkServiceClient;
    /// Secrets and configs.
    secrets -> SecretServiceClient;
    services -> ServiceServiceClient;
    stacks -> StackServiceClient;
    policies -> PolicyServiceClient;
    devices -> DeviceServiceClient;
    routes -> RouteServiceClient;
    faults -> FaultServiceClient;
    /// Faults of the connected node.
    local_faults -> LocalFaultServiceClient;
    /// Bindings of volumes to nodes.
    bindings -> BindingServiceClient;
    moves -> VolumeMoveServiceClient;
    tasks -> TaskServiceClient;
    /// Containers of tasks, on any node.
    task_containers -> TaskContainerServiceClient;
    /// Changes to objects.
    watch -> WatchServiceClient;
    /// Containers of the connected node.
    containers -> ContainerServiceClient;
    /// Processes, resources and files of the containers of the connected node.
    runtime -> RuntimeServiceClient;
    traces -> TraceServiceClient;
    audit -> AuditServiceClient;
    alerts -> AlertServiceClient;
    problems -> ProblemServiceClient;
    users -> UserServiceClient;
    traffic -> TrafficServiceClient;
    flows -> FlowServiceClient;
    port_forward -> PortForwardServiceClient;
    events -> EventServiceClient;
    /// Images of the connected node.
    images -> ImageServiceClient;
    service_images -> ServiceImageServiceClient;
    /// Writable layers of the containers of the connected node.
    layers -> ContainerLayerServiceClient;
    /// Volumes of the connected node.
    volumes -> VolumeServiceClient;
    volume_backups -> VolumeBackupServiceClient;
    /// Managed plugins of the connected node.
    plugins -> PluginServiceClient;
    /// Attached external namespaces of the connected node.
    attachments -> AttachmentServiceClient;
    /// State of the connected node itself.
    agent -> AgentServiceClient;
}

impl Client {
    /// Connects to the daemon once, to distinguish an unreachable daemon from a failed call.
    pub async fn connect(connection: &Connection) -> Result<Self, Error> {
        Self::connect_among(connection, false).await
    }

    /// Like [`Self::connect`]. It gives up sooner on a host that `has_others` to take its place.
    pub async fn connect_among(connection: &Connection, has_others: bool) -> Result<Self, Error> {
        Self::connect_with(connection, &ConnectOptions { has_others, identity: None }).await
    }

    pub async fn connect_with(
        connection: &Connection,
        options: &ConnectOptions,
    ) -> Result<Self, Error> {
        let uri = connection.host.clone();
        let node = connection.node.as_deref().map(AsciiMetadataValue::try_from).transpose();
        let node = node.map_err(|error| Error::usage("--node", error))?;
        let channel = match uri.split_once("://") {
            Some(("unix", path)) => unix(&uri, path).await?,
            Some(("ssh", address)) => ssh::connect(&uri, address, options.has_others).await?,
            Some(("tcp", address)) => {
                tcp::connect(&uri, address, connection, options.identity.clone()).await?
            }
            _ => {
                let why = format!(
                    "{uri:?}: expected unix:///PATH or tcp://HOST:PORT, or ssh://USER@HOST"
                );
                return Err(Error::usage("--host", why));
            }
        };
        Ok(Self {
            channel,
            connection: Arc::new(connection.clone()),
            typed: None,
            access_changes: None,
            ask: None,
            options: Arc::new(options.clone()),
            target: TargetNode { node, ..TargetNode::default() },
        })
    }

    /// Returns a client whose calls are refused by a daemon that is not in the cluster with this ID.
    pub fn in_cluster(mut self, id: &str) -> Result<Self, Error> {
        self.target.cluster = Some(id.parse().map_err(|why| Error::usage("cluster ID", why))?);
        Ok(self)
    }

    #[must_use]
    pub fn with_home(mut self, home: Home) -> Self {
        self.target.home = home;
        self
    }

    /// Returns whether the connected manager takes the place of the host that was asked for.
    pub fn stands_in(&self) -> bool {
        self.target.home != Home::Connected
    }

    /// Returns a client that collects what the calls of [`Self::retry`] open and close.
    #[must_use]
    pub fn watching_access(&self) -> Self {
        Self { access_changes: Some(Arc::default()), ..self.clone() }
    }

    pub fn take_access_changes(&self) -> Vec<AccessChange> {
        let take = |changes: &Mutex<_>| {
            std::mem::take(&mut *changes.lock().expect("lock is not poisoned"))
        };
        self.access_changes.as_deref().map(take).unwrap_or_default()
    }

    /// Returns a client whose calls ask for what these words of [`access`] stand for.
    #[must_use]
    pub fn allowing(&self, words: impl IntoIterator<Item = &'static str>) -> Self {
        let mut allowed = self.target.allowed.lock().expect("lock is not poisoned").clone();
        allowed.extend(words);
        let target = TargetNode { allowed: Arc::new(Mutex::new(allowed)), ..self.target.clone() };
        Self { target, ..self.clone() }
    }

    /// Returns a client whose consecutive changes of a stack make one release.
    #[must_use]
    pub fn in_new_batch(&self) -> Self {
        let target = TargetNode { batch: crate::request_id().parse().ok(), ..self.target.clone() };
        Self { target, ..self.clone() }
    }

    /// Lets [`Self::retry`] repeat a call that lacks such a word, if `ask` agrees to its refusal.
    #[must_use]
    pub fn asking(self, ask: fn(&Status) -> bool) -> Self {
        Self { ask: Some(ask), ..self }
    }

    /// Returns whether a refused call has got the word that it lacked.
    fn gets_consent(&self, refusal: &Status) -> bool {
        let word = match reason_of(refusal) {
            Some(Reason::OpensAccess) => access::OPEN_ACCESS,
            Some(Reason::OverwritesSecret) => access::OVERWRITE_SECRETS,
            _ => return false,
        };
        let allowed = || self.target.allowed.lock().expect("lock is not poisoned");
        let is_lacking = !allowed().contains(word);
        is_lacking && self.ask.is_some_and(|ask| ask(refusal)) && allowed().insert(word)
    }

    /// Returns the URI of the connected daemon.
    pub fn host(&self) -> &str {
        &self.connection.host
    }

    /// Returns a client with a connection of its own, for more open calls than one connection takes.
    pub async fn another(&self) -> Result<Self, Error> {
        let channel = Self::connect_with(&self.connection, &self.options).await?.channel;
        Ok(Self { channel, ..self.clone() })
    }

    /// Returns a client for the node with this ID, through the same manager.
    #[must_use]
    pub fn on_node(&self, id: &str) -> Self {
        Self { target: TargetNode { node: id.parse().ok(), ..self.target.clone() }, ..self.clone() }
    }

    /// Returns whether calls that concern one node are forwarded to the one of `--node`.
    pub fn has_target_node(&self) -> bool {
        self.target.node.is_some()
    }

    /// Returns the name or ID of the node to which such calls are forwarded.
    pub fn target_node(&self) -> Option<&str> {
        self.target.node.as_ref()?.to_str().ok()
    }

    /// Returns a client of the daemon on this socket, which connects on first use.
    pub fn local(socket: &Path) -> Self {
        Self::over(format!("unix://{}", socket.display()), weft_identity::inner_channel(socket))
    }

    /// Connects through a command of ssh that runs `weft system dial-stdio` for the daemon of `uri`.
    pub async fn through(uri: &str, ssh: tokio::process::Command) -> Result<Self, Error> {
        Ok(Self::over(uri.to_owned(), ssh::through(uri, ssh).await?))
    }

    pub(crate) fn over(host: String, channel: Channel) -> Self {
        Self {
            channel,
            connection: Arc::new(Connection::new(host)),
            typed: None,
            access_changes: None,
            ask: None,
            options: Arc::default(),
            target: TargetNode::default(),
        }
    }

    /// Returns whether the daemon runs on this host.
    pub fn is_local(&self) -> bool {
        self.connection.host.starts_with("unix://")
    }

    /// Sets the command line as typed, for hints that suggest running it on another node.
    #[must_use]
    pub fn with_typed(mut self, typed: Option<String>) -> Self {
        self.typed = typed;
        self
    }

    /// Calls until the service is available, for at most [`RETRY_FOR`]. `call` must send the same
    /// request ID each time.
    pub async fn retry<T, F>(&self, mut call: impl FnMut() -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let mut retries = Retries::new();
        loop {
            let pause = match call().await {
                Ok(answer) => {
                    self.note_access_changes(answer.metadata());
                    return Ok(answer.into_inner());
                }
                Err(status) if self.gets_consent(&status) => continue,
                Err(status) => retries.pause_after(status)?,
            };
            tokio::time::sleep(pause).await;
        }
    }

    fn note_access_changes(&self, answer: &MetadataMap) {
        if let Some(changes) = &self.access_changes {
            changes.lock().expect("lock is not poisoned").extend(access::of_answer(answer));
        }
    }

    /// Converts a status into an error, distinguishing a lost connection.
    pub fn refused(&self, what: &str, status: &Status) -> Error {
        match transport_reason(status) {
            Some(why) => Error::unreachable(&self.connection.host, why),
            // A status that the daemon has sent has no source.
            None if std::error::Error::source(status).is_some() => {
                Error::refused(what, "lost the connection to the daemon")
            }
            None => match self.hint_elsewhere(status) {
                Some(hint) => refusal(what, status).with_hint(hint),
                None => refusal(what, status),
            },
        }
    }

    /// Returns a hint to run the same command elsewhere, if the status names a place to run it.
    pub fn hint_elsewhere(&self, status: &Status) -> Option<String> {
        Some(format!("on {}: {}", place_of(status)?, self.typed.as_ref()?))
    }
}

/// The attempts of one call.
struct Retries {
    give_up: Instant,
    backoff: weft_model::Backoff,
    may_have_succeeded: bool,
}

impl Retries {
    fn new() -> Self {
        Self {
            give_up: Instant::now() + RETRY_FOR,
            backoff: weft_model::Backoff::new(FIRST_PAUSE, MAX_PAUSE),
            may_have_succeeded: false,
        }
    }

    /// Returns the pause before the next attempt, or the error of the call.
    fn pause_after(&mut self, status: Status) -> Result<Duration, Status> {
        // Without a quorum, the daemon has already waited for a leader.
        let is_final = status.code() != Code::Unavailable || is_no_quorum(&status);
        if is_final && self.may_have_succeeded {
            let message = format!("{}; an earlier attempt may have succeeded", status.message());
            let mut longer = relayed(&status, message);
            *longer.metadata_mut() = status.metadata().clone();
            return Err(longer);
        }
        let pause = self.backoff.next_delay();
        if is_final || Instant::now() + pause >= self.give_up {
            return Err(status);
        }
        self.may_have_succeeded |= is_outcome_unknown(&status);
        Ok(pause)
    }
}

/// Returns the innermost cause if the connection failed before a response arrived.
fn transport_reason(status: &Status) -> Option<String> {
    let mut source = std::error::Error::source(status)?;
    source.downcast_ref::<tonic::transport::Error>()?;
    while let Some(deeper) = source.source() {
        source = deeper;
    }
    Some(source.to_string())
}

async fn unix(uri: &str, path: &str) -> Result<Channel, Error> {
    let unreachable = |error: std::io::Error| Error::Unreachable {
        uri: uri.to_owned(),
        why: short_message(&error),
        is_denied: error.kind() == std::io::ErrorKind::PermissionDenied,
    };
    UnixStream::connect(path).await.map_err(unreachable)?;
    Ok(weft_identity::unix_channel(Path::new(path)))
}

/// Generates a request ID: 32 random hex digits.
pub fn request_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}
