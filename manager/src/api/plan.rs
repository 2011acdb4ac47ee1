//! Preview of a service update: its changes and its cost.

use tonic::{Code, Status};
use weft_manager_controller::{forecast, ids::SeededIds};
use weft_model::{Command, Proposal, Service, State, object::PendingReason, spec::ServiceSpec};
use weft_proto::{
    convert::{
        differences,
        service::spec,
        status::{hinted, refused},
        value,
    },
    v1,
};

use crate::{Manager, admit, resolve};

/// Applies `update` to a copy of the state and describes the result.
pub(super) fn of(
    manager: &Manager,
    state: &State,
    before: &Service,
    update: Command,
) -> Result<v1::PlanUpdateResponse, Status> {
    let next = applied(state, update)?;
    admit::judge(state, &next, manager.core.clock.now(), manager.consent())
        .map_err(|it| admit::status_of(&it))?;
    let next = next.without_grant();
    let after = resolve::service(&next, &before.id.to_string())?;
    let cost = forecast::of(&next, &after, &mut SeededIds::new(rand::random()));
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    let mut notices = super::guards::notices(state, &next);
    notices.extend(weft_model::access::unmatched_rules(&next, &after.spec));
    notices.extend(after.spec.new_limits(Some(&before.spec)));
    notices.extend(weft_manager_controller::members::notices(&next, &after));
    notices.extend(weft_manager_controller::crowding::notice(&next, &after));
    Ok(v1::PlanUpdateResponse {
        notices,
        changes: changes(state, &before.spec, &after.spec),
        replaced_tasks: count(cost.replaced),
        added_tasks: count(cost.added),
        removed_tasks: count(cost.removed),
        batches: count(cost.batches),
        min_running_tasks: count(cost.min_running),
        waiting_time: Some(value::duration(cost.waiting)),
        stuck: cost.pending.map(|pending| value::stuck(&pending, None)),
    })
}

pub(super) fn applied(state: &State, command: Command) -> Result<State, Status> {
    let proposal =
        Proposal { request: None, now: state.now(), commands: vec![command], note: None };
    state.check_understood(&proposal).map_err(|error| refused(&error))?;
    Ok(state.attempt(&proposal).map_err(|error| refused(&error))?.0)
}

/// Refuses an update that leads to `next` if it cannot replace a single task.
pub(super) fn refuse_if_stuck(next: &State, before: &Service) -> Result<(), Status> {
    let Some(stuck) = obstacle(next, before) else { return Ok(()) };
    let message = format!("the update cannot begin: {}", stuck.reason);
    let hint = format!("{}; with --detach, the update waits for that", stuck.hint);
    Err(hinted(Code::FailedPrecondition, message, Some(&hint)))
}

/// Refuses the rollback of a user that leads to `next` if a service gets the limits of users, and then fits
/// no node. That user could not undo it.
pub(super) fn refuse_stuck_limits(state: &State, next: &State) -> Result<(), Status> {
    if state.grant().is_none() {
        return Ok(());
    }
    for (old, new) in state.changed_services(next).iter().filter_map(|pair| pair.both()) {
        if new.spec.new_limits(Some(&old.spec)).is_some()
            && let Some(stuck) = obstacle(next, old)
        {
            let message =
                format!("the rollback of {} cannot begin: {}", old.spec.name, stuck.reason);
            return Err(hinted(Code::FailedPrecondition, message, Some(&stuck.hint)));
        }
    }
    Ok(())
}

fn obstacle(next: &State, before: &Service) -> Option<PendingReason> {
    let next = next.clone().without_grant();
    let after = next.service(before.id).filter(|it| it.spec_version != before.spec_version)?;
    forecast::obstacle(&next, after, &mut SeededIds::new(rand::random()))
}

/// Returns the fields in which two specs differ.
pub(super) fn changes(
    state: &State,
    before: &ServiceSpec,
    after: &ServiceSpec,
) -> Vec<v1::plan_update_response::Change> {
    differences::between(&with_names(state, before), &with_names(state, after))
}

/// Returns the spec with the names of its networks instead of their IDs.
pub(super) fn with_names(state: &State, service: &ServiceSpec) -> v1::ServiceSpec {
    let mut wire = spec(service);
    for usage in &mut wire.networks {
        if let Some(network) = usage.network.parse().ok().and_then(|id| state.network(id)) {
            usage.network.clone_from(&network.spec.name);
        }
    }
    wire
}
