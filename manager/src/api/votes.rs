//! Compares the managers in the state with the voters of Raft. `State::apply` cannot: it knows only
//! the roles.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use weft_model::{Node, Rejected, State, object::NodeState, spec::Role};

use crate::{
    manager::Manager,
    store::{Member, Status},
};

/// Time in which a new manager normally gets its vote.
const CATCHING_UP: Duration = Duration::from_secs(10);
/// Maximum time that a demotion waits for new managers to get their votes.
const DEMOTION_WAIT: Duration = Duration::from_secs(3);
const DEMOTION_POLL: Duration = Duration::from_millis(50);

/// Describes a change of the voters that was begun and not completed.
const JOINT: &str = "a change of the managers is not complete: a majority of both the old and the new ones is required";

/// Returns whether the current store of a node is a voter. After a demotion and a promotion, Raft
/// may still have the previous one, which is about to be deleted.
pub(super) fn is_voter(node: &Node, status: &Status) -> bool {
    let store = seat(node, status).map(|voter| voter.incarnation.to_string());
    store.is_some() && store == node.raft_incarnation
}

/// Returns whether a node may still count in Raft: it is a member, or was one before a change that
/// is not committed yet.
pub(super) fn in_raft(node: &Node, status: &Status) -> bool {
    !status.settled || status.has_member(node.number)
}

/// Checks that a node has no vote left from its time as a manager. Without its entry in the state,
/// the other managers would refuse its Raft messages.
pub(super) fn check_removal(node: &Node, status: &Status) -> Result<(), Rejected> {
    if node.spec.role == Role::Manager || seat(node, status).is_none() {
        return Ok(());
    }
    Err(Rejected::Forbidden {
        what: format!("node {} cannot be removed", node.description.hostname),
        why: "it was demoted, but still has its vote".to_owned(),
        hint: "try again in a few seconds; weft doctor names managers that do not answer"
            .to_owned(),
    })
}

/// Gives the leader time to remove the vote of a node that was demoted a moment ago.
pub(super) async fn wait_for_removal(manager: &Manager, node: &Node) {
    let until = Instant::now() + CATCHING_UP;
    let pending = || manager.is_leader() && check_removal(node, &manager.store().status()).is_err();
    while pending() && Instant::now() < until {
        sleep(DEMOTION_POLL).await;
    }
}

/// Returns the voter with the number of a node, which counts towards the size of a majority.
fn seat<'s>(node: &Node, status: &'s Status) -> Option<&'s Member> {
    status.voters.iter().find(|voter| voter.number == node.number)
}

/// Returns why the vote of a voter is missing, if its store is excluded.
pub(super) fn exclusion(node: &Node, status: &Status) -> Option<String> {
    let refusal = status.refusals.get(&node.number);
    refusal.filter(|refusal| refusal.condemns(node.number)).map(ToString::to_string)
}

/// Returns the names of the managers that should have a vote by now, and why they have none.
/// Without a leader the state may be outdated, and there are none.
pub fn without_vote(manager: &Manager) -> Vec<(String, String)> {
    let (state, status, now) = (manager.view(), manager.store().status(), manager.core.clock.now());
    if status.leadership.leader.is_none() {
        return Vec::new();
    }
    let overdue = |node: &&Node| is_away(node) || now.since(node.meta.updated) > CATCHING_UP;
    let missing = managers(&state).filter(|node| !is_voter(node, &status)).filter(overdue);
    let explained = missing.map(|node| {
        let why = match status.refusals.get(&node.number) {
            _ if !node.in_touch() => format!("it is {}", node.state.word()),
            Some(refusal) => refusal.to_string(),
            None if node.raft_incarnation.is_none() => "it has not reported its store".to_owned(),
            None => "it has not received the leader's log".to_owned(),
        };
        (node.description.hostname.clone(), why)
    });
    explained.collect()
}

/// Returns the warnings about missing votes, for `weft info`.
pub fn warnings(manager: &Manager) -> Vec<String> {
    let (state, status) = (manager.view(), manager.store().status());
    let excluded = managers(&state)
        .filter(|node| is_voter(node, &status))
        .filter_map(|node| Some((node.description.hostname.clone(), exclusion(node, &status)?)));
    let missing = without_vote(manager).into_iter().chain(excluded);
    let missing = missing.map(|(name, why)| format!("manager {name} does not vote: {why}"));
    missing.chain(status.joint.then(|| JOINT.to_owned())).collect()
}

/// Checks that the other voters have a quorum without `leaving`.
pub(super) fn check_demotion(
    state: &State,
    status: &Status,
    leaving: &Node,
) -> Result<(), Rejected> {
    let others = || managers(state).filter(|node| node.id != leaving.id);
    // The state refuses to demote the last manager.
    if seat(leaving, status).is_none() || others().next().is_none() {
        return Ok(());
    }
    let votes = |node: &&Node| {
        is_voter(node, status) && !is_away(node) && !status.refusals.contains_key(&node.number)
    };
    let voters = others().filter(|node| seat(node, status).is_some()).count();
    if others().filter(votes).count() > voters / 2 {
        return Ok(());
    }
    let missing = others().filter(|node| !votes(node));
    let names: Vec<_> = missing.map(|node| node.description.hostname.as_str()).collect();
    Err(Rejected::Forbidden {
        what: format!("node {} cannot be demoted", leaving.description.hostname),
        why: format!(
            "the remaining managers would have no quorum (unreachable or without a vote: {})",
            names.join(", ")
        ),
        hint: format!(
            "weft doctor shows why; repair that node, or demote it first: weft node demote {}",
            names.first().unwrap_or(&"NODE")
        ),
    })
}

/// Gives managers that were added a moment ago time to get the votes that replace that of
/// `leaving`.
pub(super) async fn wait_for_successors(manager: &Manager, leaving: &Node) {
    let until = Instant::now() + DEMOTION_WAIT;
    let pending = || {
        let (state, status) = (manager.view(), manager.store().status());
        let coming = managers(&state).any(|node| !is_voter(node, &status) && !is_away(node));
        coming && check_demotion(&state, &status, leaving).is_err()
    };
    while pending() && Instant::now() < until {
        sleep(DEMOTION_POLL).await;
    }
}

fn managers(state: &State) -> impl Iterator<Item = &Node> {
    state.nodes().map(|node| &**node).filter(|node| node.spec.role == Role::Manager)
}

fn is_away(node: &Node) -> bool {
    matches!(node.state, NodeState::Silent | NodeState::Down)
}
