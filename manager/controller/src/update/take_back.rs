//! The automatic rollback of a service, and of the release that it belongs to.

use std::sync::Arc;

use weft_model::{
    Command, Service, State,
    object::UpdateStatus,
    spec::{RouteTls, ServiceSpec},
    stack,
};

use super::{ROLLING_BACK, set_status};
use crate::{
    draft::Draft,
    release::{self, Failed},
    rollback::{self, Restrictions},
    route_moves::{self, Fate},
};

/// Rolls a service back, with the others of its release. Returns false if its former spec cannot be
/// restored, for example because a secret was removed.
pub(super) fn with_release(draft: &mut Draft, service: &Service, cause: &str) -> bool {
    let before = draft.state().clone();
    let Some(previous) =
        service.previous.as_deref().filter(|_| service.release_on_trial().is_some())
    else {
        return false;
    };
    let failed = Failed::of(&before, service);
    let mut others = failed.iter().flat_map(|it| it.changed(&before)).collect::<Vec<_>>();
    others.retain(|(other, _)| other.id != service.id);
    let mut notices = Vec::new();
    let (mut stayers, mut can_return) = (Vec::new(), false);
    others.retain(|(other, earlier)| {
        let reason = release::stays(&before, other);
        let is_behind = !earlier.makes_same_tasks(&other.spec);
        stayers
            .extend(reason.filter(|_| is_behind).map(|why| format!("{} {why}", other.spec.name)));
        can_return |= is_behind && reason.is_some_and(|why| why != release::Stays::HasRun);
        reason.is_none()
    });
    let own = (Arc::new(service.clone()), previous.clone());
    let mut all = Vec::from_iter([own].into_iter().chain(others));
    for (service, earlier) in &mut all {
        notices.extend(adapt(&before, service, earlier));
    }
    // The previous spec may have the failing release too.
    if all[0].1.makes_same_tasks(&service.spec)
        || !restore(draft, &mut all, failed.is_some(), &mut notices)
    {
        return false;
    }
    let mut not_rolled_back = stayers.join(", ");
    // No command undoes a job.
    if let Some(stack) = stack::name(&service.spec.labels).filter(|_| can_return) {
        not_rolled_back += &format!("; to return the whole release: weft stack rollback {stack}");
    }
    let notices = String::from_iter(notices.iter().map(|notice| format!("; {notice}")));
    note(draft, service, format!("{ROLLING_BACK}: {cause}{notices}"), &not_rolled_back);
    for (other, _) in &all[1..] {
        let message = format!("{ROLLING_BACK}: its release has failed in {}", service.spec.name);
        note(draft, other, message, "");
    }
    true
}

/// Takes back the release of a service that has no former spec: its routes stay where they were, and
/// the others return.
pub(super) fn with_heir(draft: &mut Draft, heir: &Service, cause: &str) {
    let before = draft.state().clone();
    route_moves::reject(draft, heir, cause);
    let mut others =
        Failed::of_new(&before, heir).map(|it| it.changed(&before)).unwrap_or_default();
    others.retain(|(other, _)| release::stays(&before, other).is_none());
    for (other, earlier) in &mut others {
        adapt(&before, other, earlier);
    }
    if draft.decide_together(|draft| of_release(draft, &others)) {
        let message = format!("{ROLLING_BACK}: its release has failed in {}", heir.spec.name);
        others.iter().for_each(|(other, _)| note(draft, other, message.clone(), ""));
    }
}

/// Gives a service its previous spec, if that is of another release and still valid.
pub(super) fn alone(draft: &mut Draft, service: &Service) {
    let Some(previous) = service.previous.as_deref() else { return };
    let mut earlier = previous.clone();
    adapt(draft.state(), service, &mut earlier);
    if !earlier.makes_same_tasks(&service.spec) {
        restore(draft, &mut [(Arc::new(service.clone()), earlier)], false, &mut Vec::new());
    }
}

fn adapt(state: &State, service: &Service, earlier: &mut ServiceSpec) -> Vec<String> {
    let mut notices = rollback::adapt(state, earlier, Restrictions::Keep);
    notices.extend(release::keep_shared_secrets(state, service, earlier));
    // No certificate is why a release has failed, and the earlier one may have expired since.
    for route in earlier.routes.iter_mut().filter(|route| route.tls != RouteTls::Off) {
        if let Ok((_, present)) = state.route(&route.to_string())
            && matches!(present.tls, RouteTls::Secret(_))
        {
            route.tls.clone_from(&present.tls);
        }
    }
    notices
}

/// Decides the rollback of all these services, or else of the first. Returns whether that one is rolled back.
fn restore(
    draft: &mut Draft,
    all: &mut [(Arc<Service>, ServiceSpec)],
    takes_routes_back: bool,
    notices: &mut Vec<String>,
) -> bool {
    if takes_routes_back && draft.decide_together(|draft| of_release(draft, all)) {
        return true;
    }
    let Some((service, earlier)) = all.first_mut() else { return false };
    let before = draft.state().clone();
    notices.extend(before.leave_moved_routes(earlier, &|_| true));
    draft.decide_together(|draft| {
        draft.try_decide(rollback::command(&before, service, earlier.clone()).ok()?)?;
        for route in &service.spec.routes {
            if let Some((command, notice)) = before.return_route(service, route, draft.state()) {
                notices.extend(draft.try_decide(command).map(|()| notice));
            }
        }
        Some(())
    })
}

fn of_release(draft: &mut Draft, all: &[(Arc<Service>, ServiceSpec)]) -> Option<()> {
    for (service, earlier) in all {
        let fate = |holder: &Service| match all.iter().any(|(own, _)| own.id == holder.id) {
            true => Fate::Updated,
            false if stack::name(&holder.spec.labels) == stack::name(&earlier.labels) => Fate::Kept,
            false => Fate::Untouched,
        };
        for route in &earlier.routes {
            let commands = route_moves::prepare(draft.state(), &service.spec.name, route, &fate);
            commands.into_iter().try_for_each(|command| draft.try_decide(command))?;
        }
    }
    let mut decide = |(service, earlier): &(Arc<Service>, ServiceSpec)| -> Option<()> {
        let command: Command = rollback::command(draft.state(), service, earlier.clone()).ok()?;
        draft.try_decide(command)
    };
    // A service gets a second try, because a later one may give up the port or route that it needs.
    let again = Vec::from_iter(all.iter().filter(|pair| decide(pair).is_none()));
    again.into_iter().try_for_each(decide)
}

/// Sets the message of a rollback that has just begun.
fn note(draft: &mut Draft, service: &Service, message: String, not_rolled_back: &str) {
    let not_rolled_back =
        if draft.state().has_latest_level() { not_rolled_back } else { "" }.to_owned();
    let next =
        draft.state().service(service.id).filter(|it| it.spec_version != service.spec_version);
    if let Some((status, next)) = next.and_then(|it| Some((it.update.clone()?, Arc::clone(it)))) {
        set_status(draft, &next, UpdateStatus { message, not_rolled_back, ..status });
    }
}
