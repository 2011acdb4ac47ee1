//! Tells repairs from the operations that a new desired state takes.

use std::collections::{BTreeMap, BTreeSet};

use crate::compile::{SandboxInputs, sandbox_inputs, vip};
use crate::dataplane::Dataplane;
use crate::kernel::Observation;
use crate::kernel::state::{KernelState, Key, Netns, Object, Objects, Op, Verb, satisfies};
use crate::plan::Completeness;

/// The kernel objects after a reconciliation without failures.
#[derive(Debug)]
pub(super) struct Baseline {
    /// Objects of the host and the tunnel. Sandboxes are compared by their inputs, to save memory.
    state: KernelState,
    completeness: Completeness,
}

/// The objects on which an operation is a repair.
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
    pub(super) fn new(mut state: KernelState, completeness: Completeness) -> Self {
        state.namespaces.retain(|netns, _| !matches!(netns, Netns::Sandbox(_)));
        Self { state, completeness }
    }

    pub(super) fn drift(
        &self,
        settled: &BTreeMap<String, SandboxInputs>,
        desired: &Dataplane,
        seen: &Observation,
    ) -> Drift {
        let select = |netns: &Netns, objects: &Objects| {
            let Netns::Sandbox(key) = netns else {
                return Some(Selection::Keys(changed(self.state.namespaces.get(netns)?, objects)));
            };
            let (before, now) = (settled.get(key)?, sandbox_inputs(desired, key, seen.facts)?);
            if *before == now {
                return Some(Selection::All);
            }
            before.differs_only_in_vips(now).then_some(Selection::AllButVips)
        };
        let namespaces = seen.state.namespaces.iter();
        let namespaces = namespaces
            .filter_map(|(netns, objects)| Some((netns.clone(), select(netns, objects)?)))
            .collect();
        Drift { namespaces, was_complete: self.completeness == Completeness::Complete }
    }
}

impl Drift {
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
        now.get(key).map_or(!is_parameter(key), |found| !satisfies(object, found))
    });
    let added = now.iter().filter(|(key, _)| !is_parameter(key) && !before.contains_key(key));
    lost.chain(added).map(|(key, _)| key.clone()).collect()
}
