//! Observe, plan and apply combined: as a plain function over any kernel, and as a service for
//! async callers.

use std::collections::{BTreeMap, BTreeSet};

use crate::compile::{
    Facts, SandboxInputs, TUNNEL_USERS, Wanted, host_links, host_parameters, inside, linked_to,
    outside, sandbox_inputs, switches, tunnel_parameters, without_switches,
};
use crate::dataplane::{Dataplane, NetnsRef};
use crate::kernel::state::{self, Field, Netns, Object, Op, Verb};
use crate::kernel::{HostLook, Kernel, KernelError, Look, Observation, SandboxLook};
use crate::plan::plan;

mod service;

pub use crate::plan::Completeness;
pub use service::{Changes, Reconciler, ReconcilerError};

/// Attempts of one call if operations fail. `EEXIST` and `ENOENT` are no failures if the next look
/// agrees, and what depends on a failed operation is tried again.
const ROUNDS: u32 = 2;

/// Scope of a reconciliation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Everything, kernel parameters included.
    Full,
    /// The host, and sandboxes that are named here, whose desired state changed, or whose port is
    /// not in order.
    Changed(BTreeSet<String>),
}

/// Result of a reconciliation.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Executed operations in their order, failed ones included.
    pub executed: Vec<Op>,
    /// Failed operations whose effect is still missing.
    pub failed: Vec<Failure>,
    /// Namespaces that could not be observed: the host (`None`) or sandboxes, by key.
    pub unreachable: BTreeMap<Option<String>, KernelError>,
    /// Sandboxes that depend on what failed in the host, with the reason.
    pub affected: BTreeMap<String, String>,
    /// Sandboxes that cannot be attached as desired, with the reason.
    pub refused: BTreeMap<String, String>,
    /// Whether another firewall drops forwarded packets by default and offers no chain for an
    /// exception: containers may have no external access. An administrator has to add a rule that
    /// accepts packets with mark 0x1000/0x1000 ([`FOREIGN_DROP_HINT`]).
    pub foreign_drop: bool,
    /// MTU of the path to the other nodes, in bytes; see [`Facts::underlay_mtu`].
    pub underlay_mtu: Option<u32>,
}

/// Hint for the administrator if [`Report::foreign_drop`] is set.
pub const FOREIGN_DROP_HINT: &str =
    "another firewall drops forwarded packets; let it accept those with mark 0x1000/0x1000";

impl Report {
    /// Returns whether the kernel is in the desired state.
    pub fn is_settled(&self) -> bool {
        self.failed.is_empty() && self.unreachable.is_empty() && self.refused.is_empty()
    }

    /// Returns the sandboxes that are not in the desired state, with the reason.
    pub fn troubled(&self) -> BTreeMap<String, String> {
        let mut troubled = self.affected.clone();
        troubled.extend(self.refused.clone());
        for failure in &self.failed {
            if let Netns::Sandbox(key) = &failure.op.netns {
                // The first failure is the cause of the others.
                troubled.entry(key.clone()).or_insert_with(|| failure.to_string());
            }
        }
        for (key, error) in &self.unreachable {
            if let Some(key) = key {
                troubled.insert(key.clone(), error.to_string());
            }
        }
        troubled
    }
}

/// One operation that failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{op}: {error}")]
pub struct Failure {
    pub op: Op,
    pub error: KernelError,
}

/// Reconciles one kernel. It remembers only what was settled, and a new one finds that out by
/// looking.
#[derive(Debug)]
pub struct Driver<K> {
    kernel: K,
    settled: BTreeMap<String, SandboxInputs>,
    /// Failed operations that no later plan would contain: flows are not observed.
    unfinished: Vec<Op>,
}

impl<K: Kernel> Driver<K> {
    /// Creates a driver that has not observed anything yet.
    pub fn new(kernel: K) -> Self {
        Self { kernel, settled: BTreeMap::new(), unfinished: Vec::new() }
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
        let mut report = Report::default();
        let mut left = ROUNDS;
        let mut opened = false;
        while left > 0 {
            let Some((wanted, seen)) = self.look(desired, scope, &mut report) else {
                return report;
            };
            report.refused = wanted.refused.clone();
            let namespaces: BTreeSet<Netns> = seen.state.namespaces.keys().cloned().collect();
            let mut ops = plan(&wanted, seen.state, completeness);
            ops.append(&mut self.unfinished);
            if ops.is_empty() {
                report.failed.clear();
                report.affected.clear();
                self.remember(desired, &namespaces, seen.facts, &report);
                break;
            }
            let opens = ops.iter().any(opens_namespace);
            report.failed = self.apply(&ops);
            report.affected = affected(&report.failed, &wanted);
            let unseen = |failure: &&Failure| matches!(failure.op.object, Object::Flows(_));
            self.unfinished
                .extend(report.failed.iter().filter(unseen).map(|failure| failure.op.clone()));
            report.executed.extend(ops);
            self.remember(desired, &namespaces, seen.facts, &report);
            // The contents of a new namespace are planned once it can be observed.
            if opens && !opened {
                opened = true;
                continue;
            }
            left -= 1;
            if report.failed.is_empty() {
                break;
            }
        }
        if completeness == Completeness::Complete {
            let keep = desired.sandboxes.iter();
            self.kernel.release(
                &keep.map(|(key, sandbox)| (key.clone(), sandbox.netns.clone())).collect(),
            );
            self.settled.retain(|key, _| desired.sandboxes.contains_key(key));
            self.unfinished.retain(|op| match &op.netns {
                Netns::Host | Netns::Tunnel => true,
                Netns::Sandbox(key) => desired.sandboxes.contains_key(key),
            });
        }
        report
    }

    /// Removes all objects of this node from the host, including our tables and our rules in other
    /// tables. Kernel parameters keep their values.
    pub fn clear(&mut self) -> Report {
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
        let sandboxes = self.sandboxes_to_see(desired, &mut wanted, &seen, scope);
        let within = self.kernel.observe(&Look { host: None, sandboxes });
        seen.state.namespaces.extend(within.state.namespaces);
        report.unreachable.extend(within.errors);
        Some((wanted, seen))
    }

    /// Selects the sandboxes to observe, and computes their desired objects.
    fn sandboxes_to_see(
        &self,
        desired: &Dataplane,
        wanted: &mut Wanted,
        seen: &Observation,
        scope: &Scope,
    ) -> BTreeMap<String, SandboxLook> {
        let missing_outer_ends = missing_outer_ends(wanted, seen);
        let mut looks = BTreeMap::new();
        let same = |key: &String| {
            self.settled.get(key) == sandbox_inputs(desired, key, seen.facts).as_ref()
        };
        let concerned = |key: &String| match scope {
            Scope::Full => true,
            Scope::Changed(named) => {
                !same(key) || named.contains(key) || missing_outer_ends.contains(key)
            }
        };
        for (key, sandbox) in &desired.sandboxes {
            let parameters = *scope == Scope::Full || !same(key);
            // A point-to-point link is observed at both ends or not at all.
            if concerned(key) || linked_to(key, desired).any(concerned) {
                inside(wanted, desired, key, seen.facts);
                let netns = Some(sandbox.netns.clone());
                looks.insert(key.clone(), look_inside(wanted, key, netns, parameters));
            }
        }
        for key in self.kernel.held() {
            if !desired.sandboxes.contains_key(&key) {
                looks.insert(key.clone(), look_inside(wanted, &key, None, false));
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
    ) {
        let failed: BTreeSet<&Netns> =
            report.failed.iter().map(|failure| &failure.op.netns).collect();
        for key in desired.sandboxes.keys() {
            let netns = Netns::Sandbox(key.clone());
            if failed.contains(&netns) {
                self.settled.remove(key);
            } else if seen.contains(&netns) {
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

/// Returns the sandboxes that depend on a link, or on the tunnel, that failed to be created or
/// changed, with the first reason.
fn affected(failed: &[Failure], wanted: &Wanted) -> BTreeMap<String, String> {
    let mut affected = BTreeMap::new();
    let shared = |netns: &Netns| matches!(netns, Netns::Host | Netns::Tunnel);
    for failure in failed.iter().filter(|failure| shared(&failure.op.netns)) {
        let names = match &failure.op.object {
            _ if failure.op.netns == Netns::Tunnel => vec![TUNNEL_USERS],
            Object::Namespace | Object::Wire(_) => vec![TUNNEL_USERS],
            Object::Link(name, _) => vec![name.as_str()],
            Object::Switch(switch) => vec![switch.name.as_str()],
            Object::Element(element) => {
                let names = element.key.iter().filter_map(|field| match field {
                    Field::Name(name) => Some(name.as_str()),
                    _ => None,
                });
                names.collect()
            }
            other => other.links(),
        };
        for sandbox in names.into_iter().filter_map(|name| wanted.users.get(name)).flatten() {
            affected.entry(sandbox.clone()).or_insert_with(|| failure.to_string());
        }
    }
    affected
}

/// Returns what to observe in one sandbox.
fn look_inside(
    wanted: &Wanted,
    key: &str,
    netns: Option<NetnsRef>,
    parameters: bool,
) -> SandboxLook {
    let objects = wanted.state.namespaces.get(&Netns::Sandbox(key.to_owned()));
    let links =
        objects.map(|objects| state::links(objects).map(|(name, _)| name.clone()).collect());
    let sysctls = objects.filter(|_| parameters).map(state::parameters);
    SandboxLook { netns, links: links.unwrap_or_default(), sysctls: sysctls.unwrap_or_default() }
}

/// Returns the sandboxes whose outer end is missing.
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
