//! Assigns addresses to new tasks, or records why there are none.

use std::collections::BTreeMap;

use weft_model::{
    AttachmentId, Command, Desired, Rejected, ServiceId, Task, TaskState, command::NewAttachment,
    object::PendingReason,
};

use crate::draft::Draft;
use crate::ids::IdSource;
use crate::members;

/// Assigns addresses to all tasks without any, except those that need one from a plugin.
pub(crate) fn run(draft: &mut Draft, ids: &mut dyn IdSource) {
    let waiting: Vec<_> = draft
        .state()
        .unassigned_tasks()
        .filter(|task| task.status.state == TaskState::New && task.desired == Desired::Running)
        .filter(|task| !task.networks.iter().any(|it| draft.state().has_ipam_driver(it.network)))
        .cloned()
        .collect();
    // Tasks of the same spec need the same networks, so they would fail for the same reason.
    let mut failed: BTreeMap<(ServiceId, u64), Rejected> = BTreeMap::new();
    for task in waiting {
        if draft.is_full() {
            return;
        }
        if !task.held && members::addresses::awaits_release(draft.state(), &task) {
            continue;
        }
        let same = (task.service, task.spec_version);
        if let Some(refused) = failed.get(&same) {
            explain(draft, &task, refused);
            continue;
        }
        match choose(draft, &task, ids) {
            Ok(attachments) => draft.decide(Command::Attach { task: task.id, attachments }),
            Err(refused) => {
                explain(draft, &task, &refused);
                failed.insert(same, refused);
            }
        }
    }
}

fn choose(
    draft: &Draft,
    task: &Task,
    ids: &mut dyn IdSource,
) -> Result<Vec<NewAttachment>, Rejected> {
    task.networks
        .iter()
        .map(|usage| {
            let (state, mut fixed) = (draft.state(), task.container.addresses.clone());
            if let Some(network) = state.network(usage.network) {
                fixed.retain(|address| network.subnets.iter().any(|it| it.cidr.contains(address)));
                if let Some(&address) = fixed.iter().find(|it| state.is_taken(network.id, it)) {
                    let (network, reason) =
                        (network.spec.name.clone(), "is still in use".to_owned());
                    return Err(Rejected::Address { address, network, reason });
                }
            }
            fixed.extend(
                members::addresses::available(state, task, usage.network).unwrap_or_default(),
            );
            let addresses = state.choose_addresses_beside(usage.network, &fixed)?;
            let id = AttachmentId::from_bytes(ids.bytes());
            Ok(NewAttachment { id, network: usage.network, addresses })
        })
        .collect()
}

fn explain(draft: &mut Draft, task: &Task, refused: &Rejected) {
    let reason = refused.to_string();
    if task.stuck.as_ref().is_none_or(|stuck| stuck.reason != reason) {
        let hint = refused.hint().unwrap_or_default();
        let stuck = Some(PendingReason { reason, hint, since: draft.now(), awaits_service: false });
        draft.decide(Command::Explain { task: task.id, stuck });
    }
}
