//! The replicated state, in logs, snapshots and backups. Its format is its level: 0 for 0.1.0, 1 for
//! 0.2.0, and so on.
//!
//! Entries are applied with the rules of the level at which they were written. When all nodes are
//! upgraded, the leader logs `Command::Migrate`, and every manager runs the steps up to its level in
//! that entry. A step may depend on nothing but the state.

mod project_hosts;
#[cfg(test)]
mod tests;

use weft_model::{Outcome, Proposal, State, schema::Level, state::Rule};

/// Fields that logs and snapshots may have, and that nothing reads any more.
pub const RETIRED_FIELDS: &[&str] = &["from_0_2"];

struct Step {
    /// The level whose form the step makes.
    level: Level,
    name: &'static str,
    run: fn(&mut State),
}

const STEPS: [Step; 1] =
    [Step { level: 5, name: "bind the projects of 0.4.0 to their hosts", run: project_hosts::run }];

/// Applies an entry of any release, in place of [`State::apply`].
pub fn apply(state: &mut State, index: u64, proposal: &Proposal) -> Outcome {
    let before = state.cluster().map(|_| state.level());
    let outcome = state.replay(first_level, index, proposal);
    let passed = before.unwrap_or(state.level()) + 1..=state.level();
    for step in STEPS.iter().filter(|step| passed.contains(&step.level)) {
        (step.run)(state);
        tracing::info!(index, level = step.level, step = step.name, "migrated the cluster's state");
    }
    outcome
}

fn first_level(rule: Rule) -> Level {
    match rule {
        Rule::UnreachableIsDemoted | Rule::VipsAreHandedOver => 1,
        Rule::PromotionForgetsStore
        | Rule::RemovedNodeHasMachine
        | Rule::ChangeClearsRollback
        | Rule::TaskHasForceUpdate => 2,
        Rule::WireguardPortMoves | Rule::ExpiredAreKept => 3,
        Rule::VersionsAreUnique
        | Rule::RecentResultsAreKept
        | Rule::RotationKeepsRelease
        | Rule::AmendedReleasesFail => 4,
        Rule::ClusterStartsAtItsLevel | Rule::EachChangeIsReleased | Rule::DrainNeedsSuccessor => 5,
    }
}
