//! What migrations need of the state. An entry of the log must have the result that it had when it
//! was written, so they can apply it without the rules that came later.

use std::sync::Arc;

use super::State;
use crate::{
    command::{Outcome, Proposal},
    object::Service,
    schema::Level,
    spec::ServiceSpec,
};

/// A rule of [`State::apply`] that an entry may be older than.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// An unreachable manager can be demoted however many others are unreachable.
    UnreachableIsDemoted,
    /// The tasks behind every VIP drain, and their replacements wait for a listener.
    VipsAreHandedOver,
    /// A promotion clears the Raft store that is recorded for the node.
    PromotionForgetsStore,
    /// The record of a removed node names its machine.
    RemovedNodeHasMachine,
    /// A change of a service clears the status of a completed rollback.
    ChangeClearsRollback,
    /// A task has the counter of forced updates of its spec.
    TaskHasForceUpdate,
    /// The WireGuard port can be changed while networks use it.
    WireguardPortMoves,
    /// Expired certificates and tokens are kept, because the clock may be ahead.
    ExpiredAreKept,
    /// A new service or secret has a higher version than any removed one.
    VersionsAreUnique,
    /// The results of recent writes outlast a burst of others.
    RecentResultsAreKept,
    /// A new content of a secret leaves its services in their release.
    RotationKeepsRelease,
    /// A rollback marks all deployments that have amended the update as failed.
    AmendedReleasesFail,
    /// A new cluster has the level of its founder.
    ClusterStartsAtItsLevel,
    /// Each change of a stack is a release, and a release that has failed stays so.
    EachChangeIsReleased,
    /// By default, a task drains only while another one takes its clients.
    DrainNeedsSuccessor,
}

/// Returns the level from which a rule holds.
pub type FirstLevel = fn(Rule) -> Level;

impl State {
    /// Like [`Self::apply`], with only the rules of the state's level.
    pub fn replay(&mut self, first_level: FirstLevel, index: u64, proposal: &Proposal) -> Outcome {
        self.first_level.0 = Some(first_level);
        let outcome = self.apply(index, proposal);
        self.first_level.0 = None;
        outcome
    }

    pub(super) fn follows(&self, rule: Rule) -> bool {
        self.follows_at(self.level, rule)
    }

    pub(super) fn follows_at(&self, level: Level, rule: Rule) -> bool {
        self.first_level.0.is_none_or(|first_level| level >= first_level(rule))
    }

    /// Replaces each spec of a service or release for which `rewrite` has another. No version
    /// changes, so no task is replaced.
    pub fn rewrite_specs(&mut self, rewrite: &dyn Fn(&ServiceSpec) -> Option<ServiceSpec>) {
        let replace = |spec: &mut Arc<ServiceSpec>| {
            if let Some(new) = rewrite(spec) {
                *spec = Arc::new(new);
            }
        };
        for service in Vec::from_iter(self.services().cloned()) {
            let mut next = Service::clone(&service);
            let earlier = next.previous.iter_mut().chain(&mut next.before_adjustment);
            earlier.chain([&mut next.spec]).for_each(replace);
            if next != *service {
                self.services.insert_mut(next.id, Arc::new(next));
            }
        }
        for (stack, releases) in &self.stack_releases.clone() {
            let mut next = releases.to_vec();
            next.iter_mut().flat_map(|release| &mut release.services).for_each(replace);
            if next != **releases {
                self.stack_releases.insert_mut(stack.clone(), Arc::new(next));
            }
        }
    }
}
