//! The loop that applies the assignments and sandboxes to the kernel and to DNS.
//!
//! Level-triggered: new assignments, added or removed sandboxes, kernel events and a slow timer all
//! start a new reconciliation. DNS names are published only after the kernel can reach their
//! addresses.

use std::{collections::BTreeMap, net::Ipv4Addr, sync::Arc, time::Duration};

use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use weft_dns::files::Overrides;
use weft_model::{State, object::Holder};
use weft_proto::vital;

use super::{
    defaults::Defaults, desired::LocalSandbox, faults::Faults, resolver::Resolver,
    traffic::Traffic, tunnel::LocalTunnel,
};
use crate::{cluster::Assigned, host::resolv_conf::HostConf};

mod claims;
mod errors;
mod kernel;
mod paths;
mod ports;
mod reach;
mod repairs;
mod rounds;
mod silent;
pub(crate) mod status;

pub use kernel::{Gone, HostKernel, LiveKernel};
pub use ports::UnavailablePorts;
use repairs::Repairs;
use rounds::Loop;
pub use status::ReconcileStatus;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SandboxConfig {
    /// Namespace and attachments.
    pub local: LocalSandbox,
    /// The user's DNS settings; the rest comes from the host.
    pub dns: Overrides,
}

/// Handle of the loop. Dropping it ends the loop without any change to the kernel.
#[derive(Debug)]
pub struct DataplaneReconciler {
    /// Dropped first, so that the loop ends before its inputs do.
    _task: AbortOnDropHandle<()>,
    sandboxes: watch::Sender<BTreeMap<Holder, SandboxConfig>>,
    status: watch::Receiver<ReconcileStatus>,
    /// `None` in simulations.
    pub faults: Option<Arc<Faults>>,
    /// `None` in simulations.
    pub traffic: Option<Arc<Traffic>>,
}

/// This node's own networks and containers, as input for the loop.
#[derive(Clone, Debug)]
pub struct Own {
    /// State of the node. It is loaded from disk, so it is complete from the start.
    pub state: watch::Receiver<Arc<State>>,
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
        (names, host): (Arc<Resolver>, watch::Receiver<Arc<HostConf>>),
        adopted: BTreeMap<Holder, SandboxConfig>,
    ) -> Self {
        let (sandboxes, wanted) = watch::channel(adopted);
        let (status_sender, status) = watch::channel(ReconcileStatus::default());
        let (repairs, faults) = (Repairs::default(), kernel.faults());
        let traffic = kernel.traffic();
        let task = tokio::spawn(vital::endless(
            "data plane",
            Loop { kernel, assigned, own, end, wanted, names, host, status_sender, repairs }.run(),
        ));
        Self { _task: AbortOnDropHandle::new(task), sandboxes, status, faults, traffic }
    }

    /// Adds or changes a sandbox.
    pub fn put(&self, holder: Holder, sandbox_config: SandboxConfig) {
        self.sandboxes.send_if_modified(|all| {
            all.insert(holder, sandbox_config.clone()).as_ref() != Some(&sandbox_config)
        });
    }

    pub fn netns_of(&self, holder: Holder) -> Option<std::path::PathBuf> {
        self.sandboxes.borrow().get(&holder).map(|config| config.local.netns.clone())
    }

    /// Sets [`LocalSandbox::way_out`], and waits until a change of it was reconciled.
    pub async fn set_way_out(&self, holder: Holder, address: Option<Ipv4Addr>) {
        let mut status = self.status();
        let changed = self.sandboxes.send_if_modified(|all| {
            let sandbox = all.get_mut(&holder).map(|config| &mut config.local);
            sandbox.is_some_and(|it| std::mem::replace(&mut it.way_out, address) != address)
        });
        // The current round may have started before the change.
        let rounds = status.borrow_and_update().rounds + 2;
        while changed && status.borrow_and_update().rounds < rounds {
            self.resync();
            if status.changed().await.is_err() {
                return;
            }
        }
    }

    pub fn take(&self, holder: Holder) {
        self.sandboxes.send_if_modified(|all| all.remove(&holder).is_some());
    }

    /// Requests a reconciliation without a change, for example when DNS of a sandbox is served.
    pub fn resync(&self) {
        self.sandboxes.send_modify(|_| {});
    }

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
                Err(trouble.unwrap_or_else(|| "the data plane was not reconciled in time".into()))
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
