//! Observe, plan and apply combined: as a plain function over any kernel, and as a service for
//! async callers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use crate::compile::{Facts, SandboxInputs, Wanted, sandbox_inputs};
use crate::dataplane::{Dataplane, SilentTask};
use crate::kernel::state::{self, Flows, Netns, Object, Op, Verb};
use crate::kernel::{HostEvents, HostLook, Kernel, Look, watch::Changed};
use crate::plan::{lost_connections, plan};

mod administered;
mod baseline;
mod known_vips;
mod look;
mod on_demand;
mod report;
mod service;

use administered::Administered;
use baseline::Baseline;
use known_vips::{KnownVips, VipChange};
use look::Comparison;
use on_demand::UsedAddresses;
use report::affected;

pub use crate::plan::Completeness;
pub use report::{FOREIGN_DROP_HINT, Failure, Report};
pub use service::{Changes, Reconciler, ReconcilerError};

/// Attempts of one call if operations fail. `EEXIST` and `ENOENT` are no failures if the next look
/// agrees, and what depends on a failed operation is tried again.
const ROUNDS: u32 = 2;
/// Sandboxes in a [`Scope::Slice`].
const SLICE: usize = 4;
/// Length of [`Report::executed`] from which operations on VIPs are left out of it.
const EXECUTED_MAX: usize = 4096;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Everything, kernel parameters included.
    Full,
    /// Like `Full` for the host and for the next few sandboxes in turn, and like `Changed` for the others.
    Slice,
    /// The host, and sandboxes that are named here, whose desired state changed, or whose port is
    /// not in order.
    Changed(BTreeSet<String>),
}

impl Scope {
    /// Returns whether objects are read although nothing suggests that they have changed.
    pub fn verifies(&self) -> bool {
        !matches!(self, Self::Changed(_))
    }
}

/// Reconciles one kernel. It remembers only what was settled, and a new one finds that out by
/// looking.
#[derive(Debug)]
pub struct KernelReconciler<K> {
    kernel: K,
    settled: BTreeMap<String, SandboxInputs>,
    baseline: Option<Baseline>,
    /// Failed operations that no later plan would contain: flows are not observed.
    unfinished: Vec<Op>,
    known_vips: KnownVips,
    used: UsedAddresses,
    administered: Administered,
    /// Sandboxes to observe next time.
    touched: BTreeSet<String>,
    /// All that the kernel has reported about the host since the last reconciliation, if known.
    events: Option<HostEvents>,
    /// Sandboxes that this reconciliation verifies, and the last one of the latest slice.
    slice: BTreeSet<String>,
    cursor: String,
    /// Unreachable tasks whose connections have been ended.
    lost: BTreeSet<SilentTask>,
}

impl<K: Kernel> KernelReconciler<K> {
    /// Creates a reconciler that has not observed anything yet.
    pub fn new(kernel: K) -> Self {
        let (settled, unfinished, known_vips, used, administered, touched, lost) =
            Default::default();
        Self {
            kernel,
            settled,
            baseline: None,
            events: None,
            slice: BTreeSet::new(),
            cursor: String::new(),
            unfinished,
            known_vips,
            used,
            administered,
            touched,
            lost,
        }
    }

    /// Takes the kernel's notifications since the last reconciliation. Without them, the next one
    /// reads the whole host.
    pub fn notify(&mut self, changed: Changed) {
        self.known_vips.retain(|key| !changed.in_nftables.contains(key));
        self.touched.extend(changed.in_nftables.into_iter().chain(changed.otherwise));
        self.events = (!changed.whole_host).then_some(changed.in_host);
    }

    pub fn kernel(&mut self) -> &mut K {
        &mut self.kernel
    }

    /// Observes, plans and applies. Continues after failures and reports them all.
    pub fn reconcile(
        &mut self,
        desired: &Dataplane,
        completeness: Completeness,
        scope: &Scope,
    ) -> Report {
        self.reconcile_shared(&Arc::new(desired.clone()), completeness, scope)
    }

    fn reconcile_shared(
        &mut self,
        desired: &Arc<Dataplane>,
        completeness: Completeness,
        scope: &Scope,
    ) -> Report {
        let narrowed = self.used.narrow(desired, &mut self.kernel);
        let desired = &*narrowed;
        let mut report = Report::default();
        let mut left = ROUNDS;
        let mut opened = false;
        let mut facts = Facts::default();
        self.unfinished.extend(lost_connections(desired, &mut self.lost));
        // An incomplete state leaves unknown elements in place.
        let is_complete = completeness == Completeness::Complete;
        self.events.take_if(|_| !is_complete || scope.verifies());
        self.slice =
            if *scope == Scope::Slice { self.next_slice(desired) } else { BTreeSet::new() };
        if let Scope::Changed(named) = scope {
            self.known_vips.retain(|key| !named.contains(key));
            self.touched.extend(named.iter().cloned());
        }
        self.known_vips
            .retain(|key| is_complete && *scope != Scope::Full && !self.slice.contains(key));
        if is_complete {
            let unknown = desired.sandboxes.keys().filter(|key| !self.known_vips.has_record(key));
            self.touched.extend(unknown.cloned());
        }
        while left > 0 {
            let Some(Comparison { wanted, seen, drift, vips }) =
                self.look(desired, scope, &mut report)
            else {
                return report;
            };
            report.refused = wanted.refused.clone();
            facts = seen.facts;
            let mut namespaces: BTreeSet<Netns> = seen.state.namespaces.keys().cloned().collect();
            namespaces.extend(vips.keys().cloned().map(Netns::Sandbox));
            let blocks = if is_complete {
                Vec::new()
            } else {
                on_demand::stale_blocks(desired, &seen.state)
            };
            let mut ops = plan(&wanted, seen.state, completeness);
            report.repaired.extend(ops.iter().filter(|op| drift.is_repaired_by(op)).cloned());
            ops.extend(blocks);
            ops.append(&mut self.unfinished);
            let opens = ops.iter().any(opens_namespace)
                || seen.facts.big_tcp.is_undecided() && ops.iter().any(adds_vxlan);
            report.failed = self.apply(&ops);
            report.affected = affected(&report.failed, &wanted);
            report.executed.extend(ops);
            self.change_vips(vips, completeness, &mut report);
            // A later attempt at direct connections might end those of a node that is back.
            let unseen = |failure: &&Failure| match failure.op.object {
                Object::Flows(flows) => !matches!(flows, Flows::Direct { .. }),
                _ => false,
            };
            self.unfinished
                .extend(report.failed.iter().filter(unseen).map(|failure| failure.op.clone()));
            self.remember(desired, &namespaces, facts, &report, completeness);
            // What depends on a new namespace or device is planned once that can be observed.
            if opens && !opened {
                opened = true;
                continue;
            }
            left -= 1;
            if report.failed.is_empty() {
                break;
            }
        }
        self.baseline = report.is_settled().then(|| Baseline {
            desired: Arc::clone(&narrowed),
            facts,
            is_complete,
        });
        self.touched = report.unreachable.keys().flatten().cloned().collect();
        if is_complete {
            self.known_vips.retain(|key| desired.sandboxes.contains_key(key));
            let keep = desired.sandboxes.iter();
            self.kernel.release(
                &keep.map(|(key, sandbox)| (key.clone(), sandbox.netns.clone())).collect(),
            );
            self.administered.retain(|key| desired.sandboxes.contains_key(key));
            self.settled.retain(|key, _| desired.sandboxes.contains_key(key));
            self.unfinished.retain(|op| match &op.netns {
                Netns::Host | Netns::Tunnel => true,
                Netns::Sandbox(key) => desired.sandboxes.contains_key(key),
            });
        }
        report
    }

    /// Loads the destinations of the packets that a sandbox holds. `desired` is the state of the
    /// last reconciliation. Returns whether the packets may pass through the rules again.
    fn load(&mut self, desired: &Dataplane, key: &str, destinations: &BTreeSet<IpAddr>) -> bool {
        let sandbox = desired.sandboxes.get(key);
        let Some(ops) = sandbox.and_then(|it| self.used.load(key, it, destinations)) else {
            return false;
        };
        self.known_vips.retain(|known| known != key);
        let failures = self.apply(&ops);
        if let Some(failure) = failures.first() {
            tracing::warn!(sandbox = key, %failure, "failed to load a VIP on demand");
            self.used.failed(key, destinations);
        }
        failures.is_empty()
    }

    /// Removes all objects of this node from the host, including our tables and our rules in other
    /// tables. Kernel parameters keep their values.
    pub fn clear(&mut self) -> Report {
        self.baseline = None;
        let host = Some(HostLook { thorough: true, ..HostLook::default() });
        let look = Look { host, sandboxes: BTreeMap::new() };
        let mut report = Report::default();
        // The last look checks whether the last removals were enough.
        for _ in 0..=ROUNDS {
            let seen = self.kernel.observe(&look);
            report.unreachable = seen.errors;
            let ops = plan(&Wanted::default(), seen.state, Completeness::Complete);
            if ops.is_empty() {
                report.failed.clear();
                break;
            }
            report.failed = self.apply(&ops);
            report.executed.extend(ops);
        }
        report
    }

    fn apply(&mut self, ops: &[Op]) -> Vec<Failure> {
        let results = if ops.is_empty() { Vec::new() } else { self.kernel.execute(ops) };
        let failures = ops
            .iter()
            .zip(results)
            .filter_map(|(op, result)| Some(Failure { op: op.clone(), error: result.err()? }));
        failures.collect()
    }

    /// Plans and applies the VIPs of one sandbox after the other.
    fn change_vips(
        &mut self,
        changes: BTreeMap<String, VipChange>,
        completeness: Completeness,
        report: &mut Report,
    ) {
        for (key, change) in changes {
            let ops = change.plan(&key, completeness);
            report.failed.extend(self.apply(&ops));
            if report.executed.len() < EXECUTED_MAX {
                report.executed.extend(ops);
            }
        }
    }

    /// Selects the sandboxes after those of the previous slice.
    fn next_slice(&mut self, desired: &Dataplane) -> BTreeSet<String> {
        let (checked, waiting): (Vec<_>, Vec<_>) =
            desired.sandboxes.keys().partition(|key| **key <= self.cursor);
        let slice = waiting.into_iter().chain(checked).take(SLICE);
        slice.inspect(|key| self.cursor.clone_from(key)).cloned().collect()
    }

    /// Records which sandboxes were observed and had no failure.
    fn remember(
        &mut self,
        desired: &Dataplane,
        seen: &BTreeSet<Netns>,
        facts: Facts,
        report: &Report,
        completeness: Completeness,
    ) {
        let failed: BTreeSet<&Netns> =
            report.failed.iter().map(|failure| &failure.op.netns).collect();
        self.known_vips.retain(|key| !failed.contains(&Netns::Sandbox(key.clone())));
        for (key, sandbox) in &desired.sandboxes {
            let netns = Netns::Sandbox(key.clone());
            if failed.contains(&netns) {
                self.settled.remove(key);
            } else if seen.contains(&netns) {
                self.administered.settle(key);
                if completeness == Completeness::Complete {
                    self.known_vips.set(key, sandbox);
                }
                self.settled.extend(
                    sandbox_inputs(desired, key, facts)
                        .map(|sandbox_inputs| (key.clone(), sandbox_inputs)),
                );
            }
        }
    }
}

fn opens_namespace(op: &Op) -> bool {
    op.verb == Verb::Add && op.object == Object::Namespace
}

fn adds_vxlan(op: &Op) -> bool {
    op.verb == Verb::Add
        && matches!(&op.object, Object::Link(_, link) if matches!(link.kind, state::LinkKind::Vxlan { .. }))
}
