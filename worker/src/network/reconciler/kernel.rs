//! The interface to the kernel: that of the host, or one in memory.

use std::{
    collections::BTreeSet, future::Future, net::IpAddr, path::Path, sync::Arc, time::Duration,
};

use parking_lot::Mutex;
use weft_overlay::{
    Changes, Completeness, Dataplane, Ingress, Netns, Object, Reconciler, ReconcilerError, Report,
    Scope, WireguardBackend, kernel::probe::PathMtus,
};
use weft_worker_runtime::Holders;

use super::ports::{PortHolder, UnavailablePorts};
use super::{paths::PathMonitor, reach::ReachMonitor, silent::SilenceMonitor};
use crate::network::{
    defaults::Defaults,
    desired::AssignmentIndex,
    edge::{Edge, SharedPort, WantedEdge},
    faults::Faults,
    firewall::Firewalls,
    reach::{Reach, Steering},
    resolver::{Keeper, Resolver},
    traffic::Traffic,
    tunnel::Process,
};

/// Duration after which a reconciliation may be waiting for a userspace WireGuard process that
/// hangs.
const SLOW: Duration = Duration::from_secs(2);

/// The data plane's thread has ended, so the kernel cannot be changed any more.
#[derive(Debug, thiserror::Error)]
#[error("the data plane has stopped")]
pub struct Gone(#[source] ReconcilerError);

/// A host's kernel that can be brought into the desired state.
pub trait HostKernel: Send + 'static {
    /// Compares the kernel with the desired state and applies the changes. Rejected ones are in the
    /// report.
    fn reconcile(
        &mut self,
        desired: Arc<Dataplane>,
        completeness: Completeness,
        scope: Scope,
    ) -> impl Future<Output = Result<Report, Gone>> + Send;

    /// Binds the published ports of services, and returns those that are not available. A kernel in
    /// memory has no other programs that could use them.
    fn reserve(&mut self, _: &Ingress, _: &Scope) -> impl Future<Output = UnavailablePorts> + Send {
        std::future::ready(UnavailablePorts::new())
    }

    /// Runs or stops the proxy for routes, and returns why it does not run if it should.
    fn serve_routes(
        &mut self,
        _: Option<WantedEdge>,
        _verify: bool,
    ) -> impl Future<Output = Option<String>> + Send {
        std::future::ready(None)
    }

    /// Returns the handle of the DNS server. Beside a kernel in memory, no process is behind it.
    fn resolver(&self) -> Arc<Resolver> {
        Arc::default()
    }

    /// Runs or stops the DNS server, and waits until it has the published names.
    fn serve_names(&mut self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Returns the measured MTU of the path from each of the other nodes.
    fn path_mtus(&self) -> PathMtus {
        PathMtus::new()
    }

    /// Returns the endpoints of the silent nodes whose tasks do not answer.
    fn unreachable(&self) -> BTreeSet<IpAddr> {
        BTreeSet::new()
    }

    /// Probes the paths to the nodes that share work with this one.
    fn probe(&mut self, _: &AssignmentIndex<'_>) {}

    /// Returns what follows from those probes.
    fn steering(&self) -> Steering {
        Steering::default()
    }

    /// Returns the faults of this node; a kernel in memory has none.
    fn faults(&self) -> Option<Arc<Faults>> {
        None
    }

    /// Returns the record of connections; a kernel in memory has none.
    fn traffic(&self) -> Option<Arc<Traffic>> {
        None
    }

    /// Waits until one of Weft's objects may have changed since the last call.
    fn changed(&mut self) -> impl Future<Output = ()> + Send;
}

/// The kernel of the network namespace in which it was opened, and the userspace WireGuard process
/// if the kernel has no WireGuard.
pub struct LiveKernel {
    reconciler: Arc<Reconciler>,
    changes: Changes,
    process: Process,
    ports: PortHolder,
    edge: Edge,
    names: Keeper,
    paths: PathMonitor,
    silent: SilenceMonitor,
    reach: ReachMonitor,
    firewalls: Arc<Firewalls>,
    faults: Arc<Faults>,
    traffic: Arc<Traffic>,
}

impl LiveKernel {
    /// Opens the kernel of the calling thread's network namespace. Files for encrypted links are in
    /// `run_dir`.
    pub fn open(
        state_dir: &Path,
        run_dir: &Path,
        defaults: &Defaults,
        holders: Holders,
    ) -> Result<Self, ReconcilerError> {
        let reconciler = Arc::new(Reconciler::new(run_dir)?);
        let changes = reconciler.changed();
        let process = Process::new(run_dir);
        let paths = PathMonitor::open(run_dir).map_err(ReconcilerError::Open)?;
        let (ports, silent) = (PortHolder::new(holders), SilenceMonitor::new());
        let firewalls = Arc::new(Firewalls::start());
        let faults = Arc::new(Faults::open(run_dir));
        let (edge, reach) = (Edge::new(run_dir), ReachMonitor::open(run_dir));
        let disabled_by = [(defaults.nftables, "nftables"), (defaults.flows, "flows")]
            .into_iter()
            .find(|(is_on, _)| !is_on);
        let names = Keeper::new(run_dir, Arc::clone(&reconciler));
        let traffic = Arc::new(Traffic::open(
            &reconciler,
            Arc::clone(&names.resolver),
            state_dir,
            run_dir,
            disabled_by.map(|(_, key)| key),
        )?);
        Ok(Self {
            edge,
            names,
            traffic,
            faults,
            reconciler,
            changes,
            process,
            ports,
            paths,
            silent,
            reach,
            firewalls,
        })
    }

    pub fn reach(&self) -> Arc<Mutex<Reach>> {
        Arc::clone(&self.reach.reach)
    }

    pub fn shared_port(&self) -> Arc<SharedPort> {
        self.edge.shared_port()
    }

    pub fn firewalls(&self) -> Arc<Firewalls> {
        Arc::clone(&self.firewalls)
    }

    /// Returns the reconciler, which can report the status of the encrypted links.
    pub fn reconciler(&self) -> Arc<Reconciler> {
        Arc::clone(&self.reconciler)
    }
}

impl HostKernel for LiveKernel {
    async fn reconcile(
        &mut self,
        desired: Arc<Dataplane>,
        completeness: Completeness,
        scope: Scope,
    ) -> Result<Report, Gone> {
        let tunnel = desired.tunnel.as_ref();
        let needed = desired.paths.is_some()
            || tunnel.is_some_and(|tunnel| tunnel.engine == WireguardBackend::Userspace);
        // Until the managers know that this daemon is back, other nodes take half a second without
        // packets for the end of the host, and reset its connections.
        self.process.supervisor.may_replace = completeness == Completeness::Complete;
        if needed && let Err(error) = self.process.ensure().await {
            tracing::error!(%error, source = ?std::error::Error::source(&error), "failed to run the userspace WireGuard process");
        }
        // Without assignments, the rules of the running tasks are unknown.
        let knows_rules = desired.underlay.is_some() || completeness == Completeness::Complete;
        let is_full = scope.verifies();
        if knows_rules {
            self.names.prepare(&desired).await;
        }
        let looking = self.reconciler.reconcile(Arc::clone(&desired), completeness, scope);
        tokio::pin!(looking);
        let report = tokio::select! {
            report = &mut looking => report,
            () = tokio::time::sleep(SLOW), if needed => {
                self.process.end_if_hung().await;
                looking.await
            }
        };
        let report = report.map_err(Gone)?;
        if knows_rules {
            let has_new_table = report
                .executed
                .iter()
                .any(|op| op.netns == Netns::Host && matches!(op.object, Object::Table(..)));
            self.names.settle(is_full || has_new_table).await;
        }
        self.firewalls.follow(&desired, completeness).await;
        self.paths.follow(&desired, report.underlay_mtu);
        self.silent.nodes.follow(&desired);
        if !needed && completeness == Completeness::Complete {
            self.process.supervisor.stop().await;
        }
        Ok(report)
    }

    async fn serve_routes(&mut self, wanted: Option<WantedEdge>, verify: bool) -> Option<String> {
        let Some(wanted) = wanted else {
            self.edge.stop().await;
            return None;
        };
        self.edge.serve(wanted, verify).await.err()
    }

    fn resolver(&self) -> Arc<Resolver> {
        Arc::clone(&self.names.resolver)
    }

    async fn serve_names(&mut self) {
        self.names.serve().await;
    }

    async fn reserve(&mut self, ingress: &Ingress, scope: &Scope) -> UnavailablePorts {
        self.ports.reserve(ingress, scope).await
    }

    fn path_mtus(&self) -> PathMtus {
        self.paths.known()
    }

    fn unreachable(&self) -> BTreeSet<IpAddr> {
        self.silent.nodes.unreachable()
    }

    fn probe(&mut self, indexed: &AssignmentIndex<'_>) {
        self.reach.follow(indexed);
    }

    fn steering(&self) -> Steering {
        self.reach.steering.clone()
    }

    fn faults(&self) -> Option<Arc<Faults>> {
        Some(Arc::clone(&self.faults))
    }

    fn traffic(&self) -> Option<Arc<Traffic>> {
        Some(Arc::clone(&self.traffic))
    }

    async fn changed(&mut self) {
        tokio::select! {
            is_watched = self.changes.next() => if !is_watched {
                weft_proto::vital::report("kernel events");
                std::future::pending().await
            },
            () = self.process.supervisor.ended() => {}
            () = self.edge.supervisor.ended() => {}
            () = self.names.changed() => {}
            () = self.paths.changed() => {}
            () = self.reach.changed() => {}
            () = self.silent.changed() => {}
        }
    }
}
