//! The loop behind [`super::DataplaneReconciler`]: waits for a cause, derives the desired state,
//! applies it and publishes the result.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::{sync::watch, time::Instant};
use weft_dns::{Synced, files::Overrides};
use weft_model::{Assignments, Backoff, State, object::Holder};
use weft_overlay::{Dataplane, FOREIGN_DROP_HINT, HostPolicy, Op, Report, Scope};

use super::{
    HostKernel, Own, ReconcileStatus, SandboxConfig, claims, errors::SandboxErrors,
    repairs::Repairs,
};
use crate::cluster::{Assigned, Source};
use crate::network::desired::{
    Arrivals, AssignmentIndex, LocalSandboxes, NetworkView, ServiceTables, holder_of, key_of,
    without_unreachable,
};
use crate::{
    host::resolv_conf::HostConf,
    network::defaults::Defaults,
    network::edge::WantedEdge,
    network::resolver::Resolver,
    network::tunnel::{LocalTunnel, Standing},
};

/// Delay in which changes are collected, so that a burst of tasks costs one reconciliation.
const DEBOUNCE: Duration = Duration::from_millis(2);
pub(super) const RESYNC: Duration = Duration::from_secs(30);
/// Delays after the kernel has rejected a change.
const RETRY: Backoff = Backoff::new(Duration::from_millis(200), RETRY_MAX);
const RETRY_MAX: Duration = Duration::from_secs(5);
/// Minimum time between reconciliations caused by kernel events, so that frequent changes do not
/// keep the loop busy.
pub(super) const EVENT_PAUSE: Duration = Duration::from_millis(20);

pub(super) struct Loop<K> {
    pub(super) kernel: K,
    pub(super) assigned: watch::Receiver<Assigned>,
    pub(super) own: Option<Own>,
    pub(super) end: watch::Receiver<Arc<LocalTunnel>>,
    pub(super) wanted: watch::Receiver<BTreeMap<Holder, SandboxConfig>>,
    pub(super) names: Arc<Resolver>,
    pub(super) host: watch::Receiver<Arc<HostConf>>,
    pub(super) status_sender: watch::Sender<ReconcileStatus>,
    pub(super) repairs: Repairs,
}

impl<K: HostKernel> Loop<K> {
    pub(super) async fn run(mut self) {
        let (mut cause, mut due) = (Cause::Timer, Instant::now());
        let mut retry = RETRY;
        let mut settled: Option<Settled> = None;
        let mut services = ServiceTables::default();
        let mut arrivals = Arrivals::default();
        let mut dropped = false;
        loop {
            let scope =
                if cause == Cause::Timer { Scope::Slice } else { Scope::Changed(BTreeSet::new()) };
            let seen = self.read_inputs();
            let local: LocalSandboxes = seen
                .sandboxes
                .iter()
                .map(|(holder, sandbox_config)| (*holder, sandbox_config.local.clone()))
                .collect();
            let unreachable = self.kernel.unreachable();
            let assignments = without_unreachable(&seen.assignments, &unreachable);
            let indexed = AssignmentIndex::new(&assignments)
                .steered(self.kernel.steering())
                .with_strangers(&mut arrivals, Instant::now().into_std());
            let mut view = NetworkView { sandboxes: &local, ..NetworkView::of(&indexed) };
            view.own = seen.own.as_ref().map_or(view.own, |(state, _)| state);
            services.update(&indexed);
            let mut desired = view.dataplane(&services);
            desired.path_mtus = self.kernel.path_mtus();
            desired.unreachable = unreachable;
            desired.tunnel = indexed.tunnel(&seen.end);
            desired.paths = indexed.paths(&seen.end);
            if let Some((_, defaults)) = &seen.own {
                desired.host = HostPolicy {
                    ip_forward: defaults.ip_forward,
                    forward_all: defaults.forward_all,
                    overlay_routes: defaults.overlay_routes,
                    nftables: defaults.nftables,
                    respects_firewall: defaults.respects_firewall,
                };
                indexed.use_default_address(defaults.ip, &mut desired.ingress);
                if !defaults.nftables {
                    indexed.remove_default_network(&mut desired);
                }
                desired.preload_vips = defaults.preload_vips;
                desired.counted.retain(|_| defaults.flows);
            }
            if seen.source != Source::None {
                self.reserve_ports(&seen, &mut desired, &scope).await;
            }
            let desired = Arc::new(desired);
            // A new sandbox has its faults before it has links.
            if let Some(faults) = self.kernel.faults() {
                faults.follow(&seen.assignments, &indexed, &desired).await;
            }
            if let Some(traffic) = self.kernel.traffic() {
                traffic.follow(Arc::clone(&seen.assignments)).await;
            }
            let unchanged = settled.take().filter(|settled| settled.desired == desired);
            let known =
                unchanged.filter(|it| cause == Cause::Assignments && it.source == seen.source);
            let began = Instant::now();
            // Without assignments, only the node's own networks and containers are applied.
            let reconciled = if seen.source == Source::None && seen.own.is_none() {
                Ok(Report::default())
            } else if let Some(known) = known {
                Ok(known.report)
            } else {
                // A copy gets no newer assignments, and must remove its tunnel.
                let completeness = match seen.source {
                    Source::Cached if seen.end.standing == Standing::Copy => {
                        Source::Managers.completeness()
                    }
                    source => source.completeness(),
                };
                self.kernel.reconcile(Arc::clone(&desired), completeness, scope).await
            };
            let report = match reconciled {
                Ok(report) => report,
                Err(error) => return tracing::error!(%error, "the data plane has stopped"),
            };
            for failure in &report.failed {
                tracing::warn!(op = %failure.op, error = %failure.error, "the kernel rejected a change");
            }
            if report.foreign_drop && !dropped {
                tracing::warn!(
                    hint = FOREIGN_DROP_HINT,
                    "another firewall drops forwarded packets"
                );
            }
            dropped = report.foreign_drop;
            self.publish_names(&seen, view, &services);
            self.kernel.serve_names().await;
            if seen.source != Source::None {
                self.kernel.probe(&indexed);
                self.serve_routes(&seen, &indexed, cause == Cause::Timer).await;
            }
            let sandbox_errors = SandboxErrors::new(&desired, &report, |id| {
                view.network_name(id.parse().ok()?).cloned()
            });
            self.repairs.set_filters(&desired);
            self.note_repairs(&report.repaired);
            self.publish_status(&seen, &report, &sandbox_errors, began.elapsed());
            let wait = if report.is_settled() {
                let report = Report { executed: Vec::new(), repaired: Vec::new(), ..report };
                settled = Some(Settled { desired, source: seen.source, report });
                retry.reset();
                let status = self.status_sender.borrow();
                if status.unavailable_ports.is_empty() && status.edge_error.is_none() {
                    RESYNC
                } else {
                    RETRY_MAX
                }
            } else {
                retry.next_delay()
            };
            // Frequent changes must not postpone the full reconciliation.
            let next = Instant::now() + wait;
            due = if cause == Cause::Timer { next } else { due.min(next) };
            cause = self.next_cause(due).await;
        }
    }

    /// Binds the ports of services, and leaves those of other programs alone.
    async fn reserve_ports(&mut self, seen: &Inputs, desired: &mut Dataplane, scope: &Scope) {
        let own = seen.own.as_ref();
        let awaited = own.map(|(state, _)| claims::against_services(state, &desired.ingress));
        let awaited = awaited.unwrap_or_default();
        desired.ingress.ports.retain(|port, _| !awaited.contains_key(port));
        let mut unavailable = self.kernel.reserve(&desired.ingress, scope).await;
        unavailable.extend(awaited);
        desired.ingress.ports.retain(|port, _| !unavailable.contains_key(port));
        // Subscribers are woken at the end of the round.
        self.status_sender.send_if_modified(|status| {
            status.unavailable_ports = unavailable;
            false
        });
    }

    /// Configures the edge, after the kernel can reach its new tasks.
    async fn serve_routes(&mut self, seen: &Inputs, indexed: &AssignmentIndex<'_>, verify: bool) {
        let address = seen.own.as_ref().and_then(|(_, defaults)| defaults.ip);
        let wanted = indexed.edge().map(|config| WantedEdge { config, address });
        let own = seen.own.as_ref().filter(|_| wanted.is_some());
        let error = match own.and_then(|(state, _)| claims::against_edge(state, address)) {
            Some(reason) => {
                self.kernel.serve_routes(None, verify).await;
                Some(reason)
            }
            None => self.kernel.serve_routes(wanted, verify).await,
        };
        self.status_sender.send_if_modified(|status| {
            if let Some(reason) = error.as_ref().filter(|_| status.edge_error != error) {
                tracing::warn!(reason, "failed to serve the routes");
            }
            status.edge_error = error;
            false
        });
    }

    /// Records restored objects, and warns when another program keeps changing the same one.
    fn note_repairs(&mut self, repaired: &[Op]) {
        if let Some(first) = repaired.first().map(ToString::to_string) {
            tracing::info!(objects = repaired.len(), first, "restored changed kernel objects");
        }
        let before = self.repairs.contested().is_some();
        let repaired = repaired.iter().map(ToString::to_string).collect();
        self.repairs.record(repaired, Instant::now().into_std());
        if let Some(change) = self.repairs.contested().filter(|_| !before) {
            tracing::warn!(change, "another program keeps undoing a change; repairing less often");
        }
    }

    fn read_inputs(&mut self) -> Inputs {
        let (source, assignments) = self.assigned.borrow_and_update().clone();
        let own = self.own.as_mut().map(|own| {
            let state = own.state.borrow_and_update().clone();
            (state, Arc::clone(&own.defaults))
        });
        let sandboxes = self.wanted.borrow_and_update().clone();
        // Read after the assignments, since requested keys exist before they are assigned.
        let end = Arc::clone(&self.end.borrow_and_update());
        let host = Arc::clone(&self.host.borrow_and_update());
        Inputs { source, assignments, own, end, sandboxes, host }
    }

    async fn next_cause(&mut self, due: Instant) -> Cause {
        let sandboxes = self.wanted.clone();
        // Waits until an input has changed since the last reconciliation.
        let input_changed = async {
            // There may be no local engine, or it ends with the worker.
            let own = async { self.own.as_mut()?.state.changed().await.ok() };
            tokio::select! {
                Some(()) = own => {}
                _ = self.assigned.changed() => {}
                _ = self.end.changed() => {}
                _ = self.wanted.changed() => {}
                _ = self.host.changed() => {}
            }
        };
        tokio::pin!(input_changed);
        let cause = tokio::select! {
            () = &mut input_changed => Cause::Assignments,
            () = self.kernel.changed() => {
                let pause = tokio::time::sleep(EVENT_PAUSE.max(self.repairs.pause()));
                tokio::select! {
                    // The pause applies only to kernel events.
                    () = &mut input_changed => Cause::Kernel,
                    () = pause => return Cause::Kernel,
                }
            }
            () = tokio::time::sleep_until(due) => return Cause::Timer,
        };
        tokio::time::sleep(DEBOUNCE).await;
        // A sandbox may have been replaced by one with the same configuration.
        if sandboxes.has_changed().unwrap_or(true) { Cause::Kernel } else { cause }
    }

    fn publish_names(&self, seen: &Inputs, view: NetworkView<'_>, services: &ServiceTables) {
        if seen.source == Source::None && seen.own.is_none() {
            return;
        }
        let synced = if seen.source == Source::Alone { Synced::Complete } else { Synced::NotYet };
        self.names.publish(view.zones(services, synced));
        // Most containers have no settings of their own.
        let (nothing_set, common) =
            (Overrides::default(), seen.host.resolving(&Overrides::default()));
        for (holder, sandbox_config) in &seen.sandboxes {
            let resolving = match sandbox_config.dns == nothing_set {
                true => common.clone(),
                false => seen.host.resolving(&sandbox_config.dns),
            };
            let dns_client = view.dns_client(*holder, &sandbox_config.local, resolving);
            self.names.update(&key_of(*holder), dns_client);
        }
    }

    fn publish_status(
        &self,
        seen: &Inputs,
        report: &Report,
        errors: &SandboxErrors,
        took: Duration,
    ) {
        let revision = seen.assignments.revision;
        self.status_sender.send_modify(|status| {
            status.rounds += 1;
            status.steering = self.kernel.steering();
            status.seen = revision;
            status.own = seen.own.as_ref().map_or(0, |(state, _)| state.revision());
            if report.is_settled() {
                status.revision = revision;
            }
            status.sandboxes = seen.sandboxes.keys().copied().collect();
            status.without_device =
                errors.without_device.iter().filter_map(|key| holder_of(key)).collect();
            status.troubled = errors
                .reasons
                .iter()
                .filter_map(|(key, why)| Some((holder_of(key)?, why.clone())))
                .collect();
            status.errors = report.failed.iter().map(ToString::to_string).collect();
            status.repairs += report.repaired.len() as u64;
            for failure in &report.failed {
                *status.failures.entry(failure.op.object.kind_name()).or_default() += 1;
            }
            status.applying.record(took);
            status.foreign_drop = report.foreign_drop;
            status.underlay_mtu = report.underlay_mtu;
            status.contested = self.repairs.contested().map(ToOwned::to_owned);
        });
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// The assignments or the node's own state have changed, perhaps in nothing that concerns the
    /// kernel.
    Assignments,
    /// Kernel objects or namespaces have changed.
    Kernel,
    Timer,
}

/// A reconciliation that left the kernel in the desired state.
struct Settled {
    desired: Arc<Dataplane>,
    source: Source,
    report: Report,
}

struct Inputs {
    source: Source,
    assignments: Arc<Assignments>,
    own: Option<(Arc<State>, Arc<Defaults>)>,
    end: Arc<LocalTunnel>,
    sandboxes: BTreeMap<Holder, SandboxConfig>,
    host: Arc<HostConf>,
}
