//! Observe, plan and apply combined: as a plain function over any kernel, and as a service for
//! async callers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::compile::{
    Facts, SandboxInputs, Wanted, host_links, host_parameters, inside, linked_to, outside,
    sandbox_inputs, switches, tunnel_parameters, vip, without_switches,
};
use crate::dataplane::{Dataplane, NetnsRef, SilentTask};
use crate::kernel::state::{self, Flows, Integrity, Key, Netns, Object, Op, Table, Verb};
use crate::kernel::{HostLook, Kernel, KernelError, Look, Observation, SandboxLook};
use crate::plan::{lost_connections, plan};

mod administered;
mod baseline;
mod known_vips;
mod on_demand;
mod report;
mod service;

use administered::Administered;
use baseline::Baseline;
use known_vips::KnownVips;
use on_demand::UsedAddresses;
use report::affected;

pub use crate::plan::Completeness;
pub use report::{FOREIGN_DROP_HINT, Failure, Report};
pub use service::{Changes, Reconciler, ReconcilerError};

/// Attempts of one call if operations fail. `EEXIST` and `ENOENT` are no failures if the next look
/// agrees, and what depends on a failed operation is tried again.
const ROUNDS: u32 = 2;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Everything, kernel parameters included.
    Full,
    /// The host, and sandboxes that are named here, whose desired state changed, or whose port is
    /// not in order.
    Changed(BTreeSet<String>),
}

/// How much of a sandbox is read from the kernel.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Depth {
    /// Only VIPs have changed, and what the sandbox has is known. Each change of a task concerns all
    /// sandboxes of its networks in this way.
    Nothing,
    Objects,
    Parameters,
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
    /// Sandboxes to observe next time, although their tables have not changed.
    touched: BTreeSet<String>,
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
            unfinished,
            known_vips,
            used,
            administered,
            touched,
            lost,
        }
    }

    /// Includes sandboxes in the next reconciliation, because something other than their nftables
    /// tables may have changed.
    pub fn touch(&mut self, sandboxes: BTreeSet<String>) {
        self.touched.extend(sandboxes);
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
        let desired = &*self.used.narrow(desired, &mut self.kernel);
        let mut report = Report::default();
        let mut left = ROUNDS;
        let mut opened = false;
        let (mut baseline, mut applied) = (self.baseline.take(), None);
        self.unfinished.extend(lost_connections(desired, &mut self.lost));
        // An incomplete state leaves unknown elements in place.
        let is_complete = completeness == Completeness::Complete;
        self.known_vips.retain(|key| {
            is_complete && matches!(scope, Scope::Changed(named) if !named.contains(key))
        });
        while left > 0 {
            let Some((wanted, seen)) = self.look(desired, scope, &mut report) else {
                return report;
            };
            report.refused = wanted.refused.clone();
            let namespaces: BTreeSet<Netns> = seen.state.namespaces.keys().cloned().collect();
            let blocks = if is_complete {
                Vec::new()
            } else {
                on_demand::stale_blocks(desired, &seen.state)
            };
            // Later attempts also see the effects of the first.
            let drift = baseline.take().map(|it| it.drift(&self.settled, desired, &seen));
            let wanted = &*applied.insert(wanted);
            let mut ops = plan(wanted, seen.state, completeness);
            if let Some(drift) = drift {
                report.repaired =
                    ops.iter().filter(|op| drift.is_repaired_by(op)).cloned().collect();
            }
            ops.extend(blocks);
            ops.append(&mut self.unfinished);
            if ops.is_empty() {
                report.failed.clear();
                report.affected.clear();
                self.remember(desired, &namespaces, seen.facts, &report, completeness);
                break;
            }
            let opens = ops.iter().any(opens_namespace)
                || seen.facts.big_tcp.is_undecided() && ops.iter().any(adds_vxlan);
            report.failed = self.apply(&ops);
            report.affected = affected(&report.failed, wanted);
            // A later attempt at direct connections might end those of a node that is back.
            let unseen = |failure: &&Failure| match failure.op.object {
                Object::Flows(flows) => !matches!(flows, Flows::Direct { .. }),
                _ => false,
            };
            self.unfinished
                .extend(report.failed.iter().filter(unseen).map(|failure| failure.op.clone()));
            report.executed.extend(ops);
            self.remember(desired, &namespaces, seen.facts, &report, completeness);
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
        self.baseline =
            applied.filter(|_| report.is_settled()).map(|it| Baseline::new(it.state, completeness));
        self.touched.clear();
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
        let results = self.kernel.execute(ops);
        let failures = ops
            .iter()
            .zip(results)
            .filter_map(|(op, result)| Some(Failure { op: op.clone(), error: result.err()? }));
        failures.collect()
    }

    /// Observes the host, then the sandboxes that need it.
    fn look(
        &mut self,
        desired: &Dataplane,
        scope: &Scope,
        report: &mut Report,
    ) -> Option<(Wanted, Observation)> {
        let underlay = desired.underlay.as_ref();
        let sysctls = host_parameters(desired);
        let host = Some(HostLook {
            vtep: underlay.map(|underlay| underlay.vtep),
            members: underlay.map(|underlay| underlay.members.clone()).unwrap_or_default(),
            links: host_links(desired),
            sysctls,
            switches: switches(desired),
            tunnel: tunnel_parameters(desired),
            thorough: *scope == Scope::Full,
        });
        let mut seen = self.kernel.observe(&Look { host, sandboxes: BTreeMap::new() });
        report.unreachable = seen.errors.clone();
        if !seen.state.namespaces.contains_key(&Netns::Host) {
            return None;
        }
        report.foreign_drop = seen.facts.foreign_drop && !desired.networks.is_empty();
        report.underlay_mtu = seen.facts.underlay_mtu;
        let mut wanted = outside(desired, seen.facts);
        if let Some(error) = &seen.switch_error {
            without_switches(&mut wanted, desired, &error.to_string());
        }
        for (key, depth) in self.sandboxes_to_see(desired, &wanted, &seen, scope) {
            if let Err(error) = self.look_inside(desired, &key, depth, &mut wanted, &mut seen) {
                report.unreachable.insert(Some(key), error);
            }
        }
        Some((wanted, seen))
    }

    /// Adds the desired and the observed objects of one sandbox. Both leave out the VIPs that are known to be right.
    fn look_inside(
        &mut self,
        desired: &Dataplane,
        key: &str,
        depth: Depth,
        wanted: &mut Wanted,
        seen: &mut Observation,
    ) -> Result<(), KernelError> {
        let (sandbox, netns) = (desired.sandboxes.get(key), Netns::Sandbox(key.to_owned()));
        let (facts, known) = (seen.facts, self.known_vips.difference(key, sandbox));
        let all = sandbox.map(|sandbox| &*sandbox.vips);
        if let Some(vips) = known.as_ref().map(|known| &known.wanted).or(all) {
            inside(wanted, desired, key, vips, facts);
        }
        if let (Depth::Nothing, Some(known), Some(settled)) = (depth, &known, self.settled.get(key))
            && let Some(objects) = wanted.state.namespaces.get(&netns)
        {
            let mut objects = settled.present(objects);
            vip::compile(&mut objects, key, &known.present);
            seen.state.namespaces.insert(netns, objects);
            return Ok(());
        }
        let parameters = depth == Depth::Parameters;
        let mut look = sandbox_look(wanted, key, sandbox.map(|it| it.netns.clone()), parameters);
        look.known_sets = if known.is_some() { &vip::SETS } else { &[] };
        let look = Look { host: None, sandboxes: [(key.to_owned(), look)].into() };
        let mut within = self.kernel.observe(&look);
        let Some(mut objects) = within.state.namespaces.remove(&netns) else {
            return within.errors.into_values().next().map_or(Ok(()), Err);
        };
        let table = objects.get(&Key::Table(Table::Sandbox));
        let is_intact = matches!(table, Some(Object::Table(_, Integrity::Intact)));
        match (known, all) {
            (Some(known), _) if is_intact => vip::compile(&mut objects, key, &known.present),
            (None, Some(_)) if is_intact => {
                let want = wanted.state.namespaces.entry(netns.clone()).or_default();
                known_vips::omit_if_equal(want, &mut objects);
            }
            // A missing or damaged table is written anew.
            (Some(_), Some(all)) => inside(wanted, desired, key, all, facts),
            _ => {}
        }
        if (desired.administered.contains(key) || self.administered.contains(key))
            && let Some(want) = wanted.state.namespaces.get(&netns)
        {
            self.administered.hide_changes(key, want, &mut objects);
        }
        seen.state.namespaces.insert(netns, objects);
        Ok(())
    }

    /// Selects the sandboxes to plan.
    fn sandboxes_to_see(
        &self,
        desired: &Dataplane,
        wanted: &Wanted,
        seen: &Observation,
        scope: &Scope,
    ) -> BTreeMap<String, Depth> {
        let missing_outer_ends = missing_outer_ends(wanted, seen);
        let mut looks = BTreeMap::new();
        let depth = |key: &String| {
            let (Scope::Changed(named), Some(settled)) = (scope, self.settled.get(key)) else {
                return Some(Depth::Parameters);
            };
            let inputs = sandbox_inputs(desired, key, seen.facts)?;
            let is_same = *settled == inputs;
            if !is_same && !settled.differs_only_in_vips(inputs) {
                Some(Depth::Parameters)
            } else if [named, &self.touched, &missing_outer_ends].iter().any(|it| it.contains(key))
            {
                Some(Depth::Objects)
            } else {
                (!is_same).then_some(Depth::Nothing)
            }
        };
        for key in desired.sandboxes.keys() {
            // A point-to-point link is observed at both ends or not at all.
            let own = depth(key);
            let is_linked =
                linked_to(key, desired).any(|other| own.or_else(|| depth(other)).is_some());
            looks.extend(own.max(is_linked.then_some(Depth::Objects)).map(|it| (key.clone(), it)));
        }
        for key in self.kernel.held() {
            if !desired.sandboxes.contains_key(&key) {
                looks.insert(key, Depth::Objects);
            }
        }
        looks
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

fn sandbox_look(
    wanted: &Wanted,
    key: &str,
    netns: Option<NetnsRef>,
    parameters: bool,
) -> SandboxLook {
    let objects = wanted.state.namespaces.get(&Netns::Sandbox(key.to_owned()));
    let links =
        objects.map(|objects| state::links(objects).map(|(name, _)| name.clone()).collect());
    let sysctls = objects.filter(|_| parameters).map(state::parameters);
    let (links, sysctls) = (links.unwrap_or_default(), sysctls.unwrap_or_default());
    SandboxLook { netns, links, sysctls, known_sets: &[] }
}

fn missing_outer_ends(wanted: &Wanted, seen: &Observation) -> BTreeSet<String> {
    let host = seen.state.namespaces.get(&Netns::Host);
    let missing = |name: &String| {
        host.and_then(|host| state::link(host, name)).is_none_or(|link| {
            let desired_link =
                wanted.state.namespaces.get(&Netns::Host).and_then(|host| state::link(host, name));
            desired_link.is_some_and(|desired_link| desired_link.kind != link.kind)
        })
    };
    let pairs = wanted.pairs.iter().filter(|(name, _)| missing(name));
    pairs.map(|(_, end)| end.sandbox.clone()).collect()
}
