//! The two listeners: the unix socket for local administrators, and the cluster port with mutual
//! TLS for members of a cluster. Both offer the same services behind the same authorization layer.

use std::{
    collections::BTreeSet,
    future::ready,
    io,
    net::SocketAddr,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use anyhow::Context as _;
use futures::{
    FutureExt as _, StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use tokio::{
    net::{TcpListener, UnixListener},
    sync::{Mutex, mpsc, oneshot, watch},
};
use tokio_stream::wrappers::{ReceiverStream, UnboundedReceiverStream};
use tonic::service::Routes;
use weft_identity::{
    AcceptLimits, Connection, Listener, LiveIdentity, Pipe, Purpose, bind_unix, incoming,
    serve::{patient_server, server, unix_server},
    unix_incoming,
};
use weft_manager::{
    api,
    gate::{AuthorizationLayer, ClusterFacts, KnownManagers},
    manager::ManagerSlot,
};
use weft_model::{
    assignments::{Item, Key},
    spec::HTTPS_PORT,
};
use weft_proto::{
    v1::{
        FILE_DESCRIPTOR_SET, address_service_server::AddressServiceServer,
        agent_service_server::AgentServiceServer,
        attachment_service_server::AttachmentServiceServer,
        audit_service_server::AuditServiceServer, cluster_service_server::ClusterServiceServer,
        container_layer_service_server::ContainerLayerServiceServer,
        container_service_server::ContainerServiceServer,
        device_gateway_service_server::DeviceGatewayServiceServer,
        event_service_server::EventServiceServer,
        image_peer_service_server::ImagePeerServiceServer,
        image_service_server::ImageServiceServer,
        local_fault_service_server::LocalFaultServiceServer,
        local_network_service_server::LocalNetworkServiceServer,
        plugin_service_server::PluginServiceServer,
        port_forward_service_server::PortForwardServiceServer,
        recovery_service_server::RecoveryServiceServer,
        runtime_service_server::RuntimeServiceServer, trace_service_server::TraceServiceServer,
        traffic_service_server::TrafficServiceServer,
        volume_backup_service_server::VolumeBackupServiceServer,
        volume_peer_service_server::VolumePeerServiceServer,
        volume_service_server::VolumeServiceServer,
    },
    vital,
};
use weft_worker::api::{
    AgentApi, AttachmentApi, ContainerApi, EventApi, GatewayApi, ImageApi, ImagePeerApi, LayerApi,
    NetworkApi, RuntimeApi, Sources, VolumeApi,
};
use weft_worker::cluster::{Assigned, Source};
use weft_worker::network::tunnel::Streams;

use super::{
    cluster_port::ClusterListener, cluster_service::ClusterApi, crowd::CrowdLayer, doctor, health,
    node::Node, public::AddressApi, recovery::Recovery,
};

/// Time without a session after which a node follows managers that it does not know.
const ADRIFT: Duration = Duration::from_secs(15);

pub struct UnixServer {
    listener: UnixListener,
    node: Arc<Node>,
}

/// Binds the unix socket.
pub fn unix(node: &Arc<Node>) -> anyhow::Result<UnixServer> {
    let path = node.settings().socket();
    let listener =
        bind_unix(&path).with_context(|| format!("cannot listen on {}", path.display()))?;
    Ok(UnixServer { listener, node: Arc::clone(node) })
}

impl UnixServer {
    /// Serves until an error occurs.
    pub async fn run(self) -> Result<(), tonic::transport::Error> {
        let (gate, routes) = services(&self.node);
        let incoming = unix_incoming(self.listener);
        unix_server()
            .layer(CrowdLayer(incoming.room()))
            .layer(gate)
            .add_routes(routes)
            .serve_with_incoming(incoming)
            .await
    }
}

/// Serves the cluster port once `listener` is bound.
pub fn tcp(
    node: &Arc<Node>,
    listener: BoxFuture<'static, TcpListener>,
    identity: &LiveIdentity,
) -> ClusterListener {
    let (stop, mut stopped) = oneshot::channel::<()>();
    let (gate, routes) = services(node);
    let gate = gate.obeying(watch_managers(node.worker().assigned()));
    let patient = patient_server().layer(gate.clone()).add_routes(routes.clone());
    let (identity, manager) = (identity.clone(), Arc::clone(node.slot()));
    let registry = Arc::new(OnceLock::new());
    let connections = Arc::clone(&registry);
    let (callbacks, called_back) = mpsc::channel(1);
    let streams = Streams::new(&node.settings().run_dir, node.worker().assigned());
    let (slot, node) = (Arc::clone(node.slot()), Arc::downgrade(node));
    let running = tokio::spawn(vital::finite("cluster port", async move {
        let listener = tokio::select! {
            listener = listener => listener,
            // A dropped sender also stops the server.
            _ = &mut stopped => return,
        };
        let extra = node.upgrade().and_then(|node| extra_port(&node));
        let sources = [accepted(listener), ReceiverStream::new(called_back).map(Ok).boxed()];
        let incoming = incoming(
            stream::select_all(sources.into_iter().chain(extra)).boxed(),
            &identity,
            AcceptLimits::default(),
        );
        connections.get_or_init(|| incoming.registry());
        let incoming = incoming
            .filter_map(move |it| ready(it.map(|it| route(&slot, &streams, it)).transpose()));
        let server = server().layer(gate).add_routes(routes);
        // A manager must notice soon that a session is lost. The budget limits the queue.
        let (to_worker, of_worker) = mpsc::unbounded_channel();
        let of_manager = incoming.filter_map(move |it| {
            ready(if manager.load().is_some() {
                Some(it)
            } else {
                to_worker.send(it).ok().and(None)
            })
        });
        let stopped = stopped.map(drop).shared();
        let served = tokio::try_join!(
            server.serve_with_incoming_shutdown(of_manager, stopped.clone()),
            patient.serve_with_incoming_shutdown(
                UnboundedReceiverStream::new(of_worker),
                stopped.clone()
            ),
        );
        if let Err(error) = served {
            tracing::error!(%error, "cluster listener failed");
        }
        if stopped.now_or_never().is_none() {
            vital::report("cluster port");
        }
    }));
    let (stop, running) = (Mutex::new(Some(stop)), Mutex::new(Some(running)));
    ClusterListener { stop, running, registry, callbacks }
}

type Accepted = BoxStream<'static, io::Result<(Pipe, SocketAddr)>>;

fn accepted(listener: TcpListener) -> Accepted {
    let accept = |mut listener: TcpListener| async move {
        let accepted = Listener::accept(&mut listener).await;
        Some((accepted.map(|(stream, remote)| (Box::new(stream) as Pipe, remote)), listener))
    };
    stream::unfold(listener, accept).boxed()
}

/// Returns the connections to `--extra-port`, once it is free.
fn extra_port(node: &Node) -> Option<Accepted> {
    let port = node.settings().extra_port?;
    let (waiting, ip) = (node.waiting().clone(), node.listen_address().ip());
    let own = move || {
        let waiting = waiting.clone();
        let bound = async move { waiting.bind("--extra-port", SocketAddr::new(ip, port)).await };
        bound.map(accepted).flatten_stream().boxed()
    };
    let Some(shared) = node.worker().shared_port().filter(|_| port == HTTPS_PORT) else {
        return Some(own());
    };
    // One item for each period in which the edge does not have the port.
    let periods = stream::unfold(shared.claimed(), |mut claimed| async move {
        claimed.wait_for(|claimed| !claimed).await.ok()?;
        Some((claimed.clone(), claimed))
    });
    let direct = periods.flat_map(move |mut claimed| {
        own().take_until(async move { claimed.wait_for(|claimed| *claimed).await.is_ok() })
    });
    let passed = shared.passed().inspect_err(|error| {
        tracing::error!(%error, "failed to share the extra port with the edge");
    });
    let passed = stream::iter(passed.ok()).flatten();
    let passed = passed.map(|it| it.map(|(stream, client)| (Box::new(stream) as Pipe, client)));
    Some(stream::select(direct, passed).boxed())
}

/// Returns a connection for gRPC, and hands any other to its server.
fn route(
    slot: &ManagerSlot,
    streams: &Streams,
    connection: Connection<Pipe>,
) -> Option<Connection<Pipe>> {
    let info = connection.info().clone();
    match connection.purpose() {
        Purpose::Api => return Some(connection),
        Purpose::Relay => drop(weft_proto::task::spawn(streams.clone().accept(connection))),
        Purpose::Callback => {
            api::callbacks::accept(&*slot.load_full()?, &info, Box::new(connection))
        }
    }
    None
}

/// Returns the authorization layer and the services. They hold weak references, because the node
/// owns the listeners.
fn services(node: &Arc<Node>) -> (AuthorizationLayer, Routes) {
    let (weak, own) = (Arc::downgrade(node), Arc::downgrade(node));
    let identity = move || Some(own.upgrade()?.joined()?.identity.clone());
    let gate =
        AuthorizationLayer::new(Arc::clone(node.slot()), Arc::new(move || cluster_facts(&weak)))
            .asking_managers(Arc::new(identity))
            .recording(Arc::clone(&node.audit));
    let weak = Arc::downgrade(node);
    let agent = AgentApi::new(node.worker())
        .with_edge(&node.settings().run_dir)
        .with_doctor(Box::new(move || doctor::facts(weak.clone())));
    let mut routes = api::add_services(Routes::default(), Arc::clone(node.slot()))
        .add_service(ClusterServiceServer::new(ClusterApi::new(Arc::downgrade(node))))
        .add_service(ContainerServiceServer::new(ContainerApi::new(node.worker())))
        .add_service(RuntimeServiceServer::new(RuntimeApi::new(node.worker())))
        .add_service(TraceServiceServer::new(Sources::from(&**node.worker())))
        .add_service(LocalFaultServiceServer::new(Sources::from(&**node.worker())))
        .add_service(PortForwardServiceServer::new(Sources::from(&**node.worker())))
        .add_service(VolumeBackupServiceServer::new(Sources::from(&**node.worker())))
        .add_service(TrafficServiceServer::new(Sources::from(&**node.worker())))
        .add_service(AuditServiceServer::new(api::audit::AuditApi(
            api::Api::new(Arc::clone(node.slot())),
            Arc::clone(&node.audit),
        )))
        .add_service(EventServiceServer::new(EventApi))
        .add_service(LocalNetworkServiceServer::new(NetworkApi::new(node.worker())))
        .add_service(ImageServiceServer::new(ImageApi::new(node.worker())))
        .add_service(ContainerLayerServiceServer::new(LayerApi::new(node.worker())))
        .add_service(ImagePeerServiceServer::new(ImagePeerApi::new(node.worker())))
        .add_service(VolumePeerServiceServer::new(Sources::from(&**node.worker())))
        .add_service(VolumeServiceServer::new(VolumeApi::new(node.worker())))
        .add_service(PluginServiceServer::new(weft_worker::api::PluginApi::new(node.worker())))
        .add_service(AttachmentServiceServer::new(AttachmentApi::new(node.worker())))
        .add_service(DeviceGatewayServiceServer::new(GatewayApi(node.worker().attachments())))
        .add_service(AgentServiceServer::new(agent))
        .add_service(AddressServiceServer::new(AddressApi(Arc::downgrade(node))))
        .add_service(RecoveryServiceServer::new(Recovery(Arc::downgrade(node))));
    let (reporter, health) = tonic_health::server::health_reporter();
    tokio::spawn(vital::finite("health", health::report(Arc::downgrade(node), reporter)));
    routes = routes.add_service(health);
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(weft_proto::well_known::ERROR_DETAILS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    // Python's grpcio and older clients only support v1alpha.
    match (reflection().build_v1(), reflection().build_v1alpha()) {
        (Ok(v1), Ok(v1alpha)) => {
            routes = routes.add_service(v1).add_service(v1alpha);
        }
        (Err(error), _) | (_, Err(error)) => {
            tracing::error!(%error, "failed to set up gRPC reflection")
        }
    }
    (gate, routes)
}

/// Follows the managers in the assignments, until the result is dropped.
fn watch_managers(mut assigned: watch::Receiver<Assigned>) -> watch::Receiver<KnownManagers> {
    let (sender, receiver) = watch::channel(KnownManagers::default());
    tokio::spawn(vital::finite("managers", async move {
        loop {
            let (source, assignments) = assigned.borrow_and_update().clone();
            let ids = match assignments.items.get(&Key::Cluster) {
                Some(Item::Cluster(it)) => Some(it.manager_ids.clone()).filter(|it| !it.is_empty()),
                // A node without saved assignments has nothing to go by; a removed one obeys nobody.
                Some(_) | None => (source == Source::Managers).then(BTreeSet::new),
            };
            drop(assignments);
            let next = KnownManagers { ids, confirmed: source == Source::Managers };
            sender.send_if_modified(|known| std::mem::replace(known, next.clone()) != next);
            tokio::select! {
                changed = assigned.changed() => if changed.is_err() {
                    return;
                },
                () = sender.closed() => return,
            }
        }
    }));
    receiver
}

fn cluster_facts(node: &Weak<Node>) -> ClusterFacts {
    let Some(node) = node.upgrade() else { return ClusterFacts::default() };
    let mut managers = node.known_managers();
    // The manager of the current session is known to respond.
    let session = node.worker().session_status().borrow().manager;
    managers.sort_by_key(|manager| Some(*manager) != session);
    let (_, assignments) = node.worker().assigned().borrow().clone();
    let revoked = match assignments.items.get(&Key::Cluster) {
        Some(Item::Cluster(cluster)) => cluster.revoked_clients.clone(),
        Some(_) | None => BTreeSet::new(),
    };
    let lost = node.worker().session_status().borrow().lost;
    ClusterFacts {
        revoked,
        removed: node.worker().session_status().borrow().removed,
        adrift: lost.is_some_and(|since| since.elapsed() >= ADRIFT),
        stopping: node.is_stopping(),
        locked: node.is_locked(),
        cluster: node.cluster_id().map(|id| id.to_string()),
        managers: managers.iter().map(ToString::to_string).collect(),
    }
}
