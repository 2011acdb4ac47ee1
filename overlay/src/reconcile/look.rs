//! Gathers the desired and the present objects for one plan.

use std::collections::{BTreeMap, BTreeSet};

use super::baseline::{Baseline, Drift};
use super::known_vips::{self, VipChange};
use super::{KernelReconciler, Report, Scope};
use crate::compile::{
    Facts, Focus, Wanted, host_links, host_parameters, inside, linked_to, outside, sandbox_inputs,
    switches, tunnel_parameters, vip, without_switches,
};
use crate::dataplane::{Dataplane, NetnsRef, Vips};
use crate::kernel::state::{self, Integrity, Key, LinkKind, Netns, Object, Table};
use crate::kernel::{HostEvents, HostLook, Kernel, KernelError, Look, Observation, SandboxLook};

/// How much of a sandbox is read from the kernel.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Depth {
    /// Only VIPs have changed, and what the sandbox has is known. Each change of a task concerns all
    /// sandboxes of its networks in this way.
    Nothing,
    Objects,
    Parameters,
}

type Depths = BTreeMap<String, Depth>;

#[derive(Default)]
pub(super) struct Comparison {
    pub(super) wanted: Wanted,
    pub(super) seen: Observation,
    pub(super) drift: Drift,
    /// Left out of both sides, by sandbox. Together, their objects would take much memory.
    pub(super) vips: BTreeMap<String, VipChange>,
}

impl<K: Kernel> KernelReconciler<K> {
    /// Observes the host, then the sandboxes that need it.
    pub(super) fn look(
        &mut self,
        desired: &Dataplane,
        scope: &Scope,
        report: &mut Report,
    ) -> Option<Comparison> {
        // Later attempts have neither, because they also see the effects of the first.
        let (baseline, events) = (self.baseline.take(), self.events.take());
        let partial = baseline
            .as_ref()
            .zip(events)
            .and_then(|(baseline, events)| self.look_at_changes(desired, scope, baseline, events));
        report.read_host |= partial.is_none();
        let (mut found, depths) =
            partial.unwrap_or_else(|| self.look_at_host(desired, scope, baseline.as_ref()));
        report.unreachable = found.seen.errors.clone();
        found.seen.state.namespaces.get(&Netns::Host)?;
        report.foreign_drop = found.seen.facts.foreign_drop && !desired.networks.is_empty();
        report.underlay_mtu = found.seen.facts.underlay_mtu;
        for (key, depth) in depths {
            if let Err(error) = self.look_inside(desired, &key, depth, &mut found) {
                report.unreachable.insert(Some(key), error);
            }
        }
        if baseline.is_some() {
            found.drift.add_sandboxes(&self.settled, desired, &found.seen);
        }
        Some(found)
    }

    fn look_at_host(
        &mut self,
        desired: &Dataplane,
        scope: &Scope,
        baseline: Option<&Baseline>,
    ) -> (Comparison, Depths) {
        let seen = self.kernel.observe(&host_look(desired, scope, None));
        let mut wanted = outside(desired, seen.facts, &Focus::everything());
        if let Some(error) = &seen.switch_error {
            without_switches(&mut wanted, desired, &error.to_string());
        }
        let drift = baseline.map(|it| match *it.desired == *desired && it.facts == seen.facts {
            true => it.drift(&wanted.state, &seen),
            false => it.drift(&it.objects(&Focus::everything()), &seen),
        });
        let depths =
            self.sandboxes_to_see(desired, seen.facts, &missing_outer_ends(&wanted, &seen), scope);
        (
            Comparison { wanted, seen, drift: drift.unwrap_or_default(), vips: BTreeMap::new() },
            depths,
        )
    }

    /// Takes the host to have what was applied last. Returns `None` if anything contradicts that,
    /// or if more than members have changed.
    fn look_at_changes(
        &mut self,
        desired: &Dataplane,
        scope: &Scope,
        baseline: &Baseline,
        events: HostEvents,
    ) -> Option<(Comparison, Depths)> {
        // Open vSwitch sends no notifications.
        if !baseline.is_complete || !switches(desired).is_empty() {
            return None;
        }
        let mut focus = Focus::between(&baseline.desired, desired)?;
        let mut seen = self.kernel.observe(&host_look(desired, scope, Some(events)));
        seen.facts = baseline.facts;
        seen.reported.keys().for_each(|key| focus.add_object(key));
        let depths = self.sandboxes_to_see(desired, seen.facts, &BTreeSet::new(), scope);
        let read = depths.iter().filter(|(_, depth)| **depth > Depth::Nothing);
        focus.sandboxes.extend(read.map(|(key, _)| key.clone()));

        let (before, wanted) = (baseline.objects(&focus), outside(desired, seen.facts, &focus));
        let applied = before.namespaces.get(&Netns::Host)?;
        // Only a look at the host tells whether a parent device is ours to create or remove.
        let [old, new] = [applied, wanted.state.namespaces.get(&Netns::Host)?]
            .map(|host| state::links(host).filter(|(_, link)| link.kind != LinkKind::Veth));
        if !old.eq(new) {
            return None;
        }
        let host = seen.state.namespaces.get_mut(&Netns::Host)?;
        let trusted = applied
            .iter()
            .filter(|(key, _)| !key.is_always_read() && !seen.reported.contains_key(key));
        host.extend(trusted.map(|(key, object)| (key.clone(), object.clone())));
        seen.reported.values().flatten().for_each(|object| state::put(host, object.clone()));
        let drift = baseline.drift(&before, &seen);
        (!drift.is_in_host())
            .then(|| (Comparison { wanted, seen, drift, vips: BTreeMap::new() }, depths))
    }

    /// Adds the desired and the observed objects of one sandbox. Both leave out the VIPs that are known to be right.
    fn look_inside(
        &mut self,
        desired: &Dataplane,
        key: &str,
        depth: Depth,
        found: &mut Comparison,
    ) -> Result<(), KernelError> {
        let Comparison { wanted, seen, vips, .. } = found;
        let (sandbox, netns) = (desired.sandboxes.get(key), Netns::Sandbox(key.to_owned()));
        let known = self.known_vips.difference(key, sandbox);
        if let (Depth::Nothing, Some(known), Some(settled), Some(sandbox)) =
            (depth, &known, self.settled.get(key), sandbox)
        {
            let draining = [settled.draining.clone(), vip::draining(sandbox, desired).collect()];
            vips.insert(key.to_owned(), VipChange { draining, ..known.clone() });
            return Ok(());
        }
        inside(wanted, desired, key, &Vips::new(), seen.facts);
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
        let is_new =
            table.is_none() && state::links(&objects).all(|(_, it)| it.kind == LinkKind::Loopback);
        let later = match (
            known.filter(|_| is_intact),
            sandbox.zip(wanted.state.namespaces.get_mut(&netns)),
        ) {
            (known, None) => known.map(|known| VipChange { without_table: true, ..known }),
            (_, Some((sandbox, _))) if is_new => {
                Some(VipChange { wanted: sandbox.vips.clone(), ..VipChange::default() })
            }
            (Some(known), Some((_, want))) => {
                let without_table = !want.contains_key(&Key::Table(Table::Sandbox));
                Some(VipChange {
                    draining: [&mut objects, want].map(vip::take_draining),
                    without_table,
                    ..known
                })
            }
            // The table of a sandbox with traffic gets its elements in the same transaction.
            (None, Some((sandbox, want))) => {
                vip::compile(want, key, &sandbox.vips);
                if is_intact {
                    known_vips::omit_if_equal(want, &mut objects);
                }
                None
            }
        };
        vips.extend(later.map(|change| (key.to_owned(), change)));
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
        facts: Facts,
        missing_outer_ends: &BTreeSet<String>,
        scope: &Scope,
    ) -> Depths {
        let mut looks = BTreeMap::new();
        let depth = |key: &String| {
            let is_verified = *scope == Scope::Full || self.slice.contains(key);
            let Some(settled) = self.settled.get(key).filter(|_| !is_verified) else {
                return Some(Depth::Parameters);
            };
            let inputs = sandbox_inputs(desired, key, facts)?;
            let is_same = *settled == inputs;
            if !is_same && !settled.differs_only_in_vips(inputs) {
                Some(Depth::Parameters)
            } else if self.touched.contains(key)
                || missing_outer_ends.contains(key)
                || !is_same && !self.known_vips.has_vips(key)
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
}

fn host_look(desired: &Dataplane, scope: &Scope, events: Option<HostEvents>) -> Look {
    let underlay = desired.underlay.as_ref();
    let host = HostLook {
        vtep: underlay.map(|underlay| underlay.vtep),
        members: underlay.map(|underlay| underlay.members.clone()).unwrap_or_default(),
        links: host_links(desired),
        sysctls: host_parameters(desired),
        switches: switches(desired),
        tunnel: tunnel_parameters(desired),
        thorough: scope.verifies(),
        events,
    };
    Look { host: Some(host), sandboxes: BTreeMap::new() }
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
