//! The loop that applies the assignments and sandboxes to the kernel and to DNS.
//!
//! Level-triggered: new assignments, added or removed sandboxes, kernel events and a slow timer all
//! start a new reconciliation. DNS names are published only after the kernel can reach their
//! addresses.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::{sync::watch, task::JoinHandle};
use weft_dns::{Server, files::Overrides};
use weft_model::{Assignments, State, object::Holder};
use weft_overlay::Completeness;

use crate::{
    desired::LocalSandbox, local::Defaults, metrics::DurationCounts, resolv_conf::HostConf,
    tunnel::LocalTunnel,
};

mod errors;
mod kernel;
mod paths;
mod ports;
mod repairs;
mod rounds;

pub use kernel::{Gone, HostKernel, LiveKernel};
pub use ports::UnavailablePorts;
use repairs::Repairs;
use rounds::Loop;

/// Configuration of a sandbox on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SandboxConfig {
    /// Namespace and attachments.
    pub local: LocalSandbox,
    /// The user's DNS settings; the rest comes from the host.
    pub dns: Overrides,
}

/// Status of the reconciliation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReconcileStatus {
    /// Number of finished reconciliations.
    pub rounds: u64,
    /// Revision of the assignments that the kernel has applied.
    pub revision: u64,
    /// Revision of the assignments in the last reconciliation, whatever its result.
    pub seen: u64,
    /// Sandboxes in the last reconciliation.
    pub sandboxes: BTreeSet<Holder>,
    /// Sandboxes that are not configured, with the errors.
    pub troubled: BTreeMap<Holder, String>,
    /// Those of them that lack a device of the host, which only its administrator can add.
    pub without_device: BTreeSet<Holder>,
    /// Revision of this node's own state in the last reconciliation.
    pub own: u64,
    /// Other changes that the kernel rejected.
    pub errors: Vec<String>,
    /// Objects that were restored after they were found missing or changed.
    pub repairs: u64,
    /// Changes that the kernel rejected since the start, by type of object.
    pub failures: BTreeMap<&'static str, u64>,
    /// Durations of the reconciliations, including changes.
    pub applying: DurationCounts,
    /// Whether another firewall drops forwarded packets and no exception can be added.
    pub foreign_drop: bool,
    /// MTU of the path to the other nodes, in bytes.
    pub underlay_mtu: Option<u32>,
    /// A change that another program keeps undoing.
    pub contested: Option<String>,
    /// Ports of services that are not published on this node.
    pub unavailable_ports: UnavailablePorts,
}

/// Handle of the loop. Dropping it ends the loop without any change to the kernel.
#[derive(Debug)]
pub struct DataplaneReconciler {
    sandboxes: watch::Sender<BTreeMap<Holder, SandboxConfig>>,
    status: watch::Receiver<ReconcileStatus>,
    task: JoinHandle<()>,
}

impl Drop for DataplaneReconciler {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Origin of the assignments, which determines how complete they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// No assignments, though the node may be in a cluster.
    None,
    /// No assignments, because the node is not in a cluster. Objects of clusters are removed.
    Alone,
    /// Loaded from disk. Objects that are not assigned are kept.
    Cached,
    /// Received from a manager since the start. Objects that are not assigned are removed.
    Managers,
}

impl Source {
    /// Whether objects that are not assigned are removed.
    fn completeness(self) -> Completeness {
        match self {
            Self::None | Self::Cached => Completeness::Partial,
            Self::Alone | Self::Managers => Completeness::Complete,
        }
    }
}

/// The assignments and their origin.
pub type Assigned = (Source, Arc<Assignments>);

/// This node's own networks and containers, as input for the loop.
#[derive(Clone, Debug)]
pub struct Own {
    /// State of the node. It is loaded from disk, so it is complete from the start.
    pub state: watch::Receiver<Arc<State>>,
    /// Settings of the daemon.
    pub defaults: Arc<Defaults>,
}

impl DataplaneReconciler {
    /// Starts the loop. `adopted` are the sandboxes of an earlier run, which the first
    /// reconciliation must know in order not to remove them.
    pub fn start(
        kernel: impl HostKernel,
        assigned: watch::Receiver<Assigned>,
        own: Option<Own>,
        end: watch::Receiver<Arc<LocalTunnel>>,
        (names, host): (Arc<Server>, watch::Receiver<Arc<HostConf>>),
        adopted: BTreeMap<Holder, SandboxConfig>,
    ) -> Self {
        let (sandboxes, wanted) = watch::channel(adopted);
        let (status_sender, status) = watch::channel(ReconcileStatus::default());
        let repairs = Repairs::default();
        let task = tokio::spawn(
            Loop { kernel, assigned, own, end, wanted, names, host, status_sender, repairs }.run(),
        );
        Self { sandboxes, status, task }
    }

    /// Adds or changes a sandbox.
    pub fn put(&self, holder: Holder, sandbox_config: SandboxConfig) {
        self.sandboxes.send_if_modified(|all| {
            all.insert(holder, sandbox_config.clone()).as_ref() != Some(&sandbox_config)
        });
    }

    /// Returns the path of a sandbox's namespace.
    pub fn netns_of(&self, holder: Holder) -> Option<std::path::PathBuf> {
        self.sandboxes.borrow().get(&holder).map(|config| config.local.netns.clone())
    }

    /// Removes a sandbox.
    pub fn take(&self, holder: Holder) {
        self.sandboxes.send_if_modified(|all| all.remove(&holder).is_some());
    }

    /// Requests a reconciliation without a change, for example when DNS of a sandbox is served.
    pub fn resync(&self) {
        self.sandboxes.send_modify(|_| {});
    }

    /// Subscribes to the status.
    pub fn status(&self) -> watch::Receiver<ReconcileStatus> {
        self.status.clone()
    }

    /// Waits until the kernel has applied a sandbox as of this revision of the node's own state.
    /// Cancel-safe.
    ///
    /// # Errors
    /// The kernel's error, after `patience`; at once if a device of the host is missing.
    pub async fn wait_applied(
        &self,
        holder: Holder,
        own: u64,
        patience: Duration,
    ) -> Result<(), String> {
        let mut status = self.status();
        let is_decided = |now: &ReconcileStatus| {
            now.own >= own
                && now.sandboxes.contains(&holder)
                && (!now.troubled.contains_key(&holder) || now.without_device.contains(&holder))
        };
        let decided = status.wait_for(is_decided);
        match tokio::time::timeout(patience, decided).await {
            Ok(Ok(now)) => now.troubled.get(&holder).cloned().map_or(Ok(()), Err),
            Ok(Err(_)) => Err("the data plane has stopped".to_owned()),
            Err(_) => {
                let trouble = self.status.borrow().troubled.get(&holder).cloned();
                Err(trouble
                    .unwrap_or_else(|| "the data plane was not reconciled in time".to_owned()))
            }
        }
    }

    /// Removes a sandbox and waits until the kernel has removed its links, at most for `patience`:
    /// they disappear with the namespace anyway.
    pub async fn remove_sandbox(&self, holder: Holder, patience: Duration) {
        let mut status = self.status();
        self.take(holder);
        let gone = status.wait_for(|status| !status.sandboxes.contains(&holder));
        let _ = tokio::time::timeout(patience, gone).await;
    }
}

#[cfg(test)]
mod tests;
