//! Routers of the attachments that have a device in the host instead of a namespace of their own.

use std::{
    fs, io,
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use ipnet::IpNet;
use tokio::{task::JoinSet, time::Instant};
use weft_model::{AttachmentId, assignments::NetworkItem, object::DeviceAccess};
use weft_overlay::{
    NetworkKey,
    kernel::{
        KernelError,
        router::{Guest, GuestLink, Router},
    },
    names,
};
use weft_worker_runtime::{self as runtime, DnsSockets, Holders};

use super::guest::{self, Lease};
use super::{DeviceKind, Intent, hold_id, resolved};
use crate::network::desired::{AssignmentIndex, with_prefixes};

/// Directory with the routers' namespaces, below the run directory.
const DIRECTORY: &str = "routers";
/// Interval at which a connection is checked and repaired.
const RESYNC: Duration = Duration::from_secs(5);

/// Reason why a router does not work.
#[derive(Debug, thiserror::Error)]
pub(super) enum RouterError {
    #[error(transparent)]
    Kernel(#[from] KernelError),
    #[error(transparent)]
    Holder(#[from] runtime::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("network {0} is not an overlay network")]
    NoOverlay(String),
    #[error(
        "network {network} contains {node}, the address of another node, which this host could \
         then not reach; use a network with another subnet"
    )]
    HidesNode { network: String, node: IpAddr },
}

pub struct Routers {
    directory: PathBuf,
    holders: Holders,
}

impl Routers {
    /// Keeps the namespaces below `run_dir`.
    pub fn new(run_dir: &Path, holders: Holders) -> Self {
        Self { directory: run_dir.join(DIRECTORY), holders }
    }

    pub(super) fn path(&self, id: AttachmentId) -> PathBuf {
        self.directory.join(id.to_string())
    }

    /// Returns the DNS sockets of a router, which is created if it is missing, as after a reboot.
    pub(super) async fn ensure(&self, intent: &Intent) -> Result<DnsSockets, RouterError> {
        let (router, holder) = (Router::at(&intent.netns), hold_id(intent.id));
        if !router.exists() {
            // Its sockets would be those of a lost namespace.
            self.holders.end(&holder).await;
            fs::create_dir_all(&self.directory)?;
            blocking(move || router.create()).await?;
        }
        Ok(self.holders.ensure_in_router(&holder, &intent.netns).await?)
    }

    /// Removes all routers, and returns the errors. Blocks.
    pub fn remove_all(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let errors = entries.filter_map(|entry| Router::at(&entry.path()).remove().err());
        errors.map(|error| error.to_string()).collect()
    }
}

pub(super) async fn remove(intent: &Intent) {
    let router = Router::at(&intent.netns);
    if let Err(error) = blocking(move || router.remove()).await {
        tracing::warn!(attachment = %intent.id.short(), %error, "failed to remove the router");
    }
}

/// Connection between a router and its guest.
#[derive(Default)]
pub(super) struct Connection {
    checked: Option<Instant>,
    announced: Option<(Lease, GuestLink)>,
    servers: JoinSet<()>,
}

impl Connection {
    /// Creates or repairs the connection, and tells the guest its configuration.
    pub(super) async fn sync(
        &mut self,
        intent: &Intent,
        default_route: bool,
        indexed: &AssignmentIndex<'_>,
    ) -> Result<(), RouterError> {
        let endpoint = indexed.endpoints.get(&intent.id);
        let network = endpoint.and_then(|endpoint| indexed.networks.get(&endpoint.network));
        let due = self.checked.is_none_or(|at| at.elapsed() >= RESYNC);
        let (Some(device), Some(endpoint), Some(network), true) =
            (&intent.device, endpoint, network, due)
        else {
            return Ok(());
        };
        let vni = network.vni.ok_or_else(|| RouterError::NoOverlay(network.name.clone()))?;
        if device.kind == DeviceKind::Host
            && let Some(node) = node_within(network, indexed)
        {
            return Err(RouterError::HidesNode { network: network.name.clone(), node });
        }
        // A WireGuard client sends only packets for the network's own addresses.
        let in_subnet = DeviceAccess::dns_server(network.subnets.iter().map(|it| it.1));
        let guest = Guest {
            device: device.clone(),
            addresses: with_prefixes(&endpoint.addresses, network),
            router: in_subnet.filter(|_| intent.is_tunnel()).unwrap_or(intent.dns_server()),
            bridge: names::bridge(NetworkKey::Vni(vni)),
        };
        let lease = lease(intent, &guest.addresses, network, default_route);
        let router = Router::at(&intent.netns);
        let link = blocking(move || router.connect(&guest)).await?;
        let wanted = Some((lease.clone(), link));
        if self.announced != wanted && !intent.is_tunnel() {
            self.announced = None;
            self.servers.shutdown().await;
            if device.kind == DeviceKind::Host {
                resolved::register(&device.name, lease.server, &lease.domain).await;
            } else {
                let router = Router::at(&intent.netns);
                let serve = move || router.enter(|| guest::serve(&lease, link));
                self.servers = blocking(serve).await??;
            }
            self.announced = wanted;
        }
        self.checked = Some(Instant::now());
        Ok(())
    }
}

/// Returns the address of another node that lies in a subnet of the network.
fn node_within(network: &NetworkItem, indexed: &AssignmentIndex<'_>) -> Option<IpAddr> {
    let own = indexed.node.map(|node| node.data_path);
    let mut others = indexed.cluster?.members.iter().copied().filter(|it| Some(*it) != own);
    others.find(|node| network.subnets.iter().any(|(subnet, _)| subnet.contains(node)))
}

fn lease(
    intent: &Intent,
    addresses: &[IpNet],
    network: &NetworkItem,
    default_route: bool,
) -> Lease {
    let (mut ipv4, mut ipv6) = (None, None);
    for address in addresses {
        match (address, network.subnets.iter().find(|(subnet, _)| subnet.contains(address))) {
            (IpNet::V4(net), Some((_, IpAddr::V4(gateway)))) => ipv4 = Some((*net, *gateway)),
            (IpNet::V4(_), _) => {}
            (IpNet::V6(net), _) => ipv6 = Some(*net),
        }
    }
    let (name, domain) = (intent.name.clone(), network.name.clone());
    Lease { name, domain, ipv4, ipv6, server: intent.dns_server(), default_route }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, KernelError> + Send + 'static,
) -> Result<T, RouterError> {
    Ok(weft_proto::task::spawn_blocking(work).await.map_err(io::Error::other)??)
}
