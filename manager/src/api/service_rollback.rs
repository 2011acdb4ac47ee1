//! The return of one service to its previous spec, on request.

use tonic::{Code, Status};
use weft_manager_controller::{ids::IdSource, rollback};
use weft_model::{Service, State, object::UpdateState, spec::ServiceSpec};
use weft_proto::{
    convert::status::{hinted, refused},
    v1,
};

use super::{by_hand, guards, plan, route_certificates};
use crate::{Manager, resolve, shared::named};

pub(super) async fn run(
    manager: &Manager,
    request: &v1::RollbackServiceRequest,
) -> Result<(), Status> {
    let restrictions =
        guards::restrictions(manager, request.keep_restrictions || request.refuse_if_opens);
    let choice = |state: &State, _: &mut dyn IdSource| {
        let service = resolve::service(state, &request.service)?;
        let mut earlier = target(&service)?.clone();
        let mut notices = rollback::adapt(state, &mut earlier, restrictions);
        notices.extend(weft_manager_controller::release::keep_shared_secrets(
            state,
            &service,
            &mut earlier,
        ));
        notices.extend(state.leave_moved_routes(&mut earlier, &|_| true));
        notices.extend(route_certificates::keep_working(
            state,
            &mut earlier,
            manager.core.clock.now(),
        ));
        notices.extend(remaining_update(&service));
        let earlier = by_hand::recorded(state, &service.spec, earlier);
        let command =
            rollback::command(state, &service, earlier).map_err(|error| refused(&error))?;
        let mut next = plan::applied(state, command.clone())?;
        plan::refuse_stuck_limits(state, &next)?;
        let mut commands = vec![command];
        for route in &service.spec.routes {
            // A user may lack the right to the former service.
            if let Some((command, notice)) = state.return_route(&service, route, &next)
                && let Ok(returned) = plan::applied(&next, command.clone())
            {
                next = returned;
                commands.push(command);
                notices.push(notice);
            }
        }
        Ok((commands, notices))
    };
    manager.warn(manager.decide_all(named(request)?, choice).await?.unwrap_or_default());
    Ok(())
}

fn target(service: &Service) -> Result<&ServiceSpec, Status> {
    let name = &service.spec.name;
    let refusal = |message, hint| Err(hinted(Code::FailedPrecondition, message, Some(hint)));
    let states = [UpdateState::RollbackStarted, UpdateState::RollbackCompleted];
    let status = service.update.as_ref().filter(|status| states.contains(&status.state));
    // Only an automatic rollback has a cause.
    if let Some((_, cause)) = status.and_then(|status| status.message.split_once(": ")) {
        return refusal(
            format!(
                "{name} was rolled back already, and its previous spec is the one that has failed: {cause}"
            ),
            "to try that again, repeat the update",
        );
    }
    service.rollback_target().map_or_else(
        || refusal(format!("service {name} has no previous spec"), "it has not been updated yet"),
        Ok,
    )
}

/// Returns a warning for a rollback that undoes only a change that was made during an update.
fn remaining_update(service: &Service) -> Option<String> {
    let name = &service.spec.name;
    service.before_adjustment.is_some().then(|| {
        format!(
            "{name} was changed during its update, and this undoes only that change; to undo the update, set the earlier values with weft service update"
        )
    })
}
