//! Tells repairs from the operations that a new desired state takes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::compile::{Facts, Focus, SandboxInputs, outside, sandbox_inputs, vip};
use crate::dataplane::Dataplane;
use crate::kernel::Observation;
use crate::kernel::state::{KernelState, Key, Netns, Object, Objects, Op, Verb, satisfies};

/// The inputs of a reconciliation without failures.
#[derive(Debug)]
pub(super) struct Baseline {
    pub(super) desired: Arc<Dataplane>,
    pub(super) facts: Facts,
    pub(super) is_complete: bool,
}

/// The objects on which an operation is a repair.
#[derive(Default)]
pub(super) struct Drift {
    namespaces: BTreeMap<Netns, Selection>,
    /// Whether unknown objects are new, instead of left over from an incomplete state.
    was_complete: bool,
}

enum Selection {
    All,
    AllButVips,
    Keys(BTreeSet<Key>),
}

impl Baseline {
    /// Returns the objects that it has left in the host and the tunnel.
    pub(super) fn objects(&self, focus: &Focus) -> KernelState {
        outside(&self.desired, self.facts, focus).state
    }

    /// Compares those objects with the present ones.
    pub(super) fn drift(&self, before: &KernelState, seen: &Observation) -> Drift {
        let namespaces = seen.state.namespaces.iter().filter_map(|(netns, now)| {
            Some((netns.clone(), Selection::Keys(changed(before.namespaces.get(netns)?, now))))
        });
        Drift { namespaces: namespaces.collect(), was_complete: self.is_complete }
    }
}

impl Drift {
    /// Compares the observed sandboxes by their inputs.
    pub(super) fn add_sandboxes(
        &mut self,
        settled: &BTreeMap<String, SandboxInputs>,
        desired: &Dataplane,
        seen: &Observation,
    ) {
        let select = |netns: &Netns| {
            let Netns::Sandbox(key) = netns else { return None };
            let (before, now) = (settled.get(key)?, sandbox_inputs(desired, key, seen.facts)?);
            if *before == now {
                return Some(Selection::All);
            }
            before.differs_only_in_vips(now).then_some(Selection::AllButVips)
        };
        self.namespaces
            .extend(seen.state.namespaces.keys().filter_map(|it| Some((it.clone(), select(it)?))));
    }

    pub(super) fn is_in_host(&self) -> bool {
        matches!(self.namespaces.get(&Netns::Host), Some(Selection::Keys(keys)) if !keys.is_empty())
    }

    pub(super) fn is_repaired_by(&self, op: &Op) -> bool {
        // A configuration of the engine removes the nodes that it lacks.
        let removes = op.verb == Verb::Remove || matches!(op.object, Object::Wire(_));
        if matches!(op.object, Object::Flows(_)) || removes && !self.was_complete {
            return false;
        }
        self.namespaces.get(&op.netns).is_some_and(|selection| match selection {
            Selection::All => true,
            Selection::AllButVips => !vip::is_element(&op.object),
            Selection::Keys(keys) => keys.contains(&op.object.key()),
        })
    }
}

/// Returns the keys of the objects that were changed, removed or added.
fn changed(before: &Objects, now: &Objects) -> BTreeSet<Key> {
    // Nobody adds or removes a kernel parameter, but only the desired ones are read.
    let is_parameter = |key: &Key| matches!(key, Key::Sysctl(_));
    let lost = before.iter().filter(|(key, object)| {
        now.get(key)
            .map_or(!is_parameter(key), |found| *object != found && !satisfies(object, found))
    });
    let added = now.iter().filter(|(key, _)| !is_parameter(key) && !before.contains_key(key));
    lost.chain(added).map(|(key, _)| key.clone()).collect()
}
