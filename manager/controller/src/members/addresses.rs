//! Gives each task of a member the addresses of the one before it, because its peers store them.
//!
//! A held task is prepared with addresses of its own, so that its predecessor stops only for a task
//! that can start. It gets those of its slot when it proceeds.

use std::net::IpAddr;

use weft_model::{AttachmentId, Command, NetworkId, Service, State, Task, command::NewAttachment};

use crate::{
    draft::Draft,
    ids::IdSource,
    slots::is_in_touch,
    volumes::{self, Home},
};

/// Returns the addresses of a task's slot on a network, if they are free.
pub(crate) fn available(state: &State, task: &Task, network: NetworkId) -> Option<Vec<IpAddr>> {
    let kept = state.slot_addresses(task, network)?;
    kept.iter().all(|address| !state.is_taken(network, address)).then(|| kept.clone())
}

/// Returns whether an earlier task of the slot has yet to release its addresses. A node that is
/// away is awaited only if the slot can run nowhere else.
pub(crate) fn awaits_release(state: &State, task: &Task) -> bool {
    let is_at_home = |old: &Task| {
        let home =
            state.service(task.service).map(|service| volumes::home(state, service, task.slot));
        matches!(home, Some(Home::Node { node, .. }) if old.node == Some(node))
    };
    let mut holders = task.networks.iter().filter_map(|usage| {
        state.task_at(usage.network, *state.slot_addresses(task, usage.network)?.first()?)
    });
    holders.any(|old| {
        old.service == task.service
            && old.slot == task.slot
            && !old.is_live()
            && (is_in_touch(state, old) || is_at_home(old))
    })
}

/// Gives a held task the addresses of its slot.
pub(crate) fn take_over(draft: &mut Draft, task: &Task, ids: &mut dyn IdSource) {
    let attachments = Vec::from_iter(task.networks.iter().filter_map(|usage| {
        let addresses = available(draft.state(), task, usage.network)?;
        Some(NewAttachment {
            id: AttachmentId::from_bytes(ids.bytes()),
            network: usage.network,
            addresses,
        })
    }));
    if !attachments.is_empty() {
        draft.decide(Command::Reattach { task: task.id, attachments });
    }
}

/// Records the addresses with which the members of a service start or run.
pub(crate) fn keep(draft: &mut Draft, service: &Service) {
    if !service.has_members() || service.spec.mode.replicas().is_none() {
        return;
    }
    let state = draft.state().clone();
    let running = || {
        state
            .tasks_of(service.id)
            .filter(|task| task.is_live() && !task.held && is_in_touch(&state, task))
    };
    for task in running().filter(|task| task.container.addresses.is_empty()) {
        let is_new = state.keepable_attachments(task).any(|attachment| {
            state.slot_addresses(task, attachment.network) != Some(&attachment.addresses)
        });
        // With start-first, or after the return of a node, a slot has two tasks for a while.
        if is_new && !running().any(|other| other.slot == task.slot && other.id != task.id) {
            draft.decide(Command::KeepAddresses { task: task.id });
        }
    }
}
