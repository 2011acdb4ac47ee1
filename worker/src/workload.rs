//! Lifecycle steps of a container, shared by tasks and `weft run`. The owner decides when to take
//! them: the cluster restarts tasks, the node its own containers.

use std::time::Duration;

use weft_model::{State, error::chain, object::Holder};

use crate::{
    container::{ContainerId, DnsSockets, Error},
    desired::key_of,
    reconciler::SandboxConfig,
    tasks::Context,
    usage,
};

/// How long the kernel may take to apply the networks before the start fails.
const NETWORK_DEADLINE: Duration = Duration::from_secs(10);
/// How long to wait for the removal of the networks, which disappear with the namespace anyway.
const NETWORK_REMOVAL_DEADLINE: Duration = Duration::from_secs(5);
/// Delay between attempts to remove what is left of a container.
pub(crate) const RETRY: Duration = Duration::from_secs(2);

/// A container with the services that it needs.
pub(crate) struct Workload<'a> {
    pub context: &'a Context,
    pub holder: Holder,
    pub id: ContainerId,
}

impl Workload<'_> {
    /// Passes the sandbox to the reconciler, and its sockets to the DNS server.
    pub fn connect(&self, sandbox: SandboxConfig, dns: Option<DnsSockets>) -> Result<(), String> {
        if let Some(dns) = dns {
            let served = self.context.names.add_unknown(&key_of(self.holder), dns.udp, dns.tcp);
            served.map_err(|error| error.to_string())?;
        }
        self.context.reconciler.put(self.holder, sandbox);
        Ok(())
    }

    /// Waits until the kernel has applied the networks, as of `revision` of the node's own state.
    pub async fn connected(&self, revision: u64) -> Result<(), String> {
        let applied = self.context.reconciler.wait_applied(self.holder, revision, NETWORK_DEADLINE);
        applied.await.map_err(|why| format!("network: {why}"))
    }

    /// Takes over a running container, whose networks are already configured.
    pub async fn adopt(&self, sandbox: SandboxConfig) -> Result<(), String> {
        let dns = self.context.runtime.dns_sockets(&self.id).await;
        self.connect(sandbox, Some(dns.map_err(|error| error.to_string())?))?;
        self.context.reconciler.resync();
        Ok(())
    }

    /// Stops serving DNS, and waits until the kernel has removed the links.
    pub async fn disconnect(&self) {
        // Fails if its names were never served.
        let _ = self.context.names.remove(&key_of(self.holder));
        self.context.reconciler.remove_sandbox(self.holder, NETWORK_REMOVAL_DEADLINE).await;
    }

    /// Removes the container from the runtime, retrying until that succeeds.
    pub async fn remove(&self) {
        while let Err(error) = self.context.runtime.remove(&self.id).await {
            tracing::warn!(container = %self.id, %error, "failed to remove the container, retrying");
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Removes those of the anonymous volumes `names` that no other container uses.
    pub async fn remove_volumes(&self, state: Option<&State>, names: Vec<String>) {
        let Context { volumes, runtime, .. } = self.context;
        usage::remove_volumes(volumes, &**runtime, state, self.id.as_str(), names).await;
    }
}

/// Returns the error of a start as Docker's users know it.
pub(crate) fn start_error(error: &Error) -> String {
    match error {
        Error::PortInUse { listen, source, .. } => match source.raw_os_error() {
            Some(libc::EADDRINUSE) => {
                format!("Bind for {listen} failed: port is already allocated")
            }
            Some(_) | None => format!("Bind for {listen} failed: {source}"),
        },
        // Later lines of the library's message repeat the first one.
        Error::NotStarted { reason, .. } => {
            format!("cannot start: {}", reason.lines().next().unwrap_or_default())
        }
        other => chain(other),
    }
}
