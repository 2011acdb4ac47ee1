//! Weft behind the firewalls that the data plane cannot change through nftables: firewalld and
//! legacy iptables.
//!
//! [`Firewalls`] keeps our entries in them. [`commands`] tells the administrator how to open a
//! firewall by hand, and [`published`] finds the ports that pass one.

pub mod commands;
mod firewalld;
mod keeper;
pub mod published;

use std::{collections::BTreeSet, fmt, net::IpAddr, sync::Arc, time::Duration};

use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use weft_overlay::{
    Completeness, Dataplane, Kind,
    kernel::firewall::{Chain, Syntax, legacy},
    names,
};
use weft_proto::vital;

use firewalld::Firewalld;

/// Maximum time for which a change waits for a firewall; it is still made afterwards.
const PATIENCE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    /// "tcp" or "udp".
    pub protocol: &'static str,
    pub first: u16,
    pub last: u16,
}

impl Ports {
    pub fn one(protocol: &'static str, port: u16) -> Self {
        Self { protocol, first: port, last: port }
    }

    fn numbers(&self, separator: char) -> String {
        let Self { first, last, .. } = self;
        if first == last { first.to_string() } else { format!("{first}{separator}{last}") }
    }
}

impl fmt::Display for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.numbers('-'), self.protocol)
    }
}

/// The ports of the cluster that firewalld is to accept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterPorts {
    pub ports: Vec<Ports>,
    /// Whether no other ports are needed. A locked manager does not know.
    pub is_whole: bool,
    /// Addresses at which other nodes reach this one, as far as they are known.
    pub addresses: BTreeSet<IpAddr>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Wanted {
    revision: u64,
    bridges: BTreeSet<String>,
    /// Whether the host forwards packets for any network.
    forwards: bool,
    /// Whether all networks are known, so that entries may be removed.
    is_complete: bool,
    cluster: ClusterPorts,
}

/// Result of the last attempt to bring the firewalls up to date.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FirewallStatus {
    revision: u64,
    /// Zones of firewalld that other nodes arrive in; empty if it does not run.
    pub zones: BTreeSet<String>,
    /// Ports that we have opened there.
    pub opened: Vec<Ports>,
    pub errors: Vec<String>,
}

impl FirewallStatus {
    /// Returns the input chains in which we have not opened the ports of the cluster.
    pub fn still_closed(&self, chains: &[Chain]) -> Vec<Chain> {
        let is_open = |chain: &Chain| chain.syntax == Syntax::Firewalld && !self.opened.is_empty();
        chains.iter().filter(|chain| !is_open(chain)).cloned().collect()
    }
}

/// Handle of the loop that keeps our entries. Dropping it leaves them as they are.
#[derive(Debug)]
pub struct Firewalls {
    wanted: watch::Sender<Wanted>,
    status: watch::Receiver<FirewallStatus>,
    dataplane: watch::Sender<Arc<Dataplane>>,
    _task: AbortOnDropHandle<()>,
}

impl Firewalls {
    pub(crate) fn start() -> Self {
        let (wanted, receiver) = watch::channel(Wanted::default());
        let (sender, status) = watch::channel(FirewallStatus::default());
        let task = AbortOnDropHandle::new(tokio::spawn(vital::finite(
            "firewalls",
            keeper::run(receiver, sender),
        )));
        Self { wanted, status, dataplane: watch::Sender::default(), _task: task }
    }

    /// Lets the packets of these networks pass, before their containers start.
    pub(crate) async fn follow(&self, dataplane: &Arc<Dataplane>, completeness: Completeness) {
        self.dataplane.send_replace(Arc::clone(dataplane));
        let networks = || dataplane.networks.iter().filter(|_| dataplane.host.nftables);
        let bridges = networks().filter_map(|(key, network)| match &network.kind {
            Kind::Overlay(_) => Some(names::bridge(*key)),
            // A bridge of the administrator may carry other machines, or the host's own uplink.
            Kind::Bridge(bridge) => bridge.owned.then(|| bridge.device.clone()),
            Kind::Ovs(ovs) => ovs.owned.then(|| ovs.bridge.clone()),
            _ => None,
        });
        let (bridges, forwards) = (bridges.collect(), networks().next().is_some());
        let is_complete = completeness == Completeness::Complete;
        self.change(|before| Wanted { bridges, forwards, is_complete, ..before.clone() }).await;
    }

    /// Opens the ports of the cluster in firewalld, if it runs.
    pub async fn open(&self, cluster: ClusterPorts) {
        self.change(|before| Wanted { cluster, ..before.clone() }).await;
        // Another caller may have asked for the same a moment ago.
        self.settled().await;
    }

    async fn change(&self, next: impl FnOnce(&Wanted) -> Wanted) {
        let is_changed = self.wanted.send_if_modified(|wanted| {
            let next = next(wanted);
            let is_changed = next != *wanted;
            *wanted = Wanted { revision: wanted.revision + u64::from(is_changed), ..next };
            is_changed
        });
        if is_changed {
            self.settled().await;
        }
    }

    /// Returns the status once the changes so far have been tried.
    pub async fn settled(&self) -> FirewallStatus {
        let (revision, mut status) = (self.wanted.borrow().revision, self.status.clone());
        let tried = async { status.wait_for(|status| status.revision >= revision).await.is_ok() };
        let _ = tokio::time::timeout(PATIENCE, tried).await;
        self.status()
    }

    pub fn status(&self) -> FirewallStatus {
        self.status.borrow().clone()
    }

    /// Returns the networks and containers that were applied last.
    pub(crate) fn dataplane(&self) -> Arc<Dataplane> {
        Arc::clone(&self.dataplane.borrow())
    }
}

/// Removes our entries while no daemon runs, and returns the failures. `devices` are those that we
/// had created. With `forever`, our zone goes too.
pub(crate) async fn remove(devices: Vec<String>, forever: bool) -> Vec<String> {
    let from_firewalld = async {
        let Ok(mut firewalld) = Firewalld::connect().await else { return Ok(()) };
        if firewalld.is_running().await? {
            firewalld.bind(&BTreeSet::new(), &devices.into_iter().collect()).await?;
            firewalld.open(&BTreeSet::new(), &[], true).await?;
            if forever {
                firewalld.unregister().await?;
            }
        }
        Ok::<_, firewalld::Error>(())
    };
    let firewalld = from_firewalld.await.err().map(|error| format!("firewalld: {error}"));
    let legacy = legacy::keep_exception(false).err().map(|error| error.to_string());
    firewalld.into_iter().chain(legacy).collect()
}
