//! Keeps the Raft members in line with the state: a new manager is added as a learner, then
//! promoted to voter; a former manager is removed.

use std::{collections::BTreeMap, sync::Arc};

use tracing::{debug, info};
use weft_model::{Backoff, State};

use crate::{
    shared::Core,
    store::{Incarnation, Member, MemberError, Status},
};

#[derive(Clone, Debug, PartialEq, Eq)]
enum Change {
    /// Complete an interrupted change of the voters.
    Settle,
    /// Transfer leadership, because this manager will be removed.
    TransferLeadership,
    Remove(u64),
    AddLearner(Member),
    Promote(u64),
    SetAddress(u64, String),
}

pub(super) async fn run(core: Arc<Core>) {
    let mut changes = core.store.watch_cluster();
    let mut retry = Backoff::new(core.timings.debounce, core.timings.members);
    loop {
        changes.mark_unchanged();
        let wanted = plan(&core.store.view(), &core.store.status());
        // No entry announces that a learner has caught up, so pending changes are tried again soon.
        let pause = if wanted.is_empty() {
            retry.reset();
            core.timings.members
        } else {
            retry.next_delay()
        };
        for change in wanted {
            match apply(&core, &change).await {
                Ok(()) => info!(?change, "Raft membership changed"),
                // The next run tries again.
                Err(error) => debug!(%error, ?change, "cannot change the Raft membership yet"),
            }
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() {
                return;
            },
            () = tokio::time::sleep(pause) => {}
        }
        tokio::time::sleep(core.timings.debounce).await;
    }
}

/// Returns the required changes, in order.
fn plan(state: &State, status: &Status) -> Vec<Change> {
    if state.cluster().is_none() {
        return Vec::new();
    }
    let managers: BTreeMap<u64, _> =
        state.manager_nodes().map(|node| (node.number, node)).collect();
    if status.joint {
        return vec![Change::Settle];
    }
    let mut changes = Vec::new();
    for member in status.voters.iter().chain(&status.learners) {
        match managers.get(&member.number) {
            None if member.number == status.number => changes.push(Change::TransferLeadership),
            None => changes.push(Change::Remove(member.number)),
            Some(node) => {
                let address = node.description.address.to_string();
                if is_other_store(member, node.raft_incarnation.as_deref()) {
                    changes.push(Change::Remove(member.number));
                } else if member.address != address {
                    changes.push(Change::SetAddress(member.number, address));
                }
            }
        }
    }
    for (number, node) in managers {
        let is_member = |members: &[Member]| members.iter().any(|member| member.number == number);
        let incarnation = node.raft_incarnation.as_deref().and_then(incarnation_of);
        if is_member(&status.learners) && node.in_touch() {
            changes.push(Change::Promote(number));
        } else if !is_member(&status.voters)
            && !is_member(&status.learners)
            && let Some(incarnation) = incarnation
        {
            let address = node.description.address.to_string();
            changes.push(Change::AddLearner(Member { number, address, incarnation }));
        }
    }
    changes
}

/// Returns whether the node has another store than the one that was added: its old log was deleted
/// when it was demoted and promoted again.
fn is_other_store(member: &Member, shown: Option<&str>) -> bool {
    shown.and_then(incarnation_of).is_some_and(|shown| shown != member.incarnation)
}

/// Parses the incarnation of a node's hello: 16 hex digits, as `Display` writes it.
fn incarnation_of(text: &str) -> Option<Incarnation> {
    u64::from_str_radix(text, 16).ok().map(Incarnation)
}

async fn apply(core: &Core, change: &Change) -> Result<(), MemberError> {
    let store = &core.store;
    match change {
        Change::Settle => store.settle().await,
        Change::TransferLeadership => store.transfer_leadership(None).await,
        Change::Remove(number) => store.remove(*number).await,
        Change::AddLearner(member) => store.add_learner(member.clone()).await,
        Change::Promote(number) => store.promote(*number).await,
        Change::SetAddress(number, address) => store.set_address(*number, address.clone()).await,
    }
}
