//! Hands routes from one service to another without a gap: the first serves until the second is ready.

use std::{sync::Arc, time::Duration};

use weft_model::{
    Command, Service, State, Time,
    command::UpdateKind,
    object::{Rejection, RouteMove},
    spec::{Route, ServiceSpec, UpdateConfig},
};

use crate::draft::Draft;

use crate::clearance::POLL;

/// Time for the edges to follow a switch, before the former service loses its tasks.
const FOLLOW: Duration = Duration::from_secs(2);

/// The effect of a change on the service that holds a route now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The change may not take the service's routes.
    Untouched,
    /// The change gives the service a spec without the route.
    Updated,
    /// The service loses the route, and keeps the rest of its spec.
    Kept,
    Removed,
}

/// Returns the commands that must come before a change that gives `heir` the route with this name.
pub fn prepare(
    state: &State,
    heir: &str,
    route: &Route,
    fate: &dyn Fn(&Service) -> Fate,
) -> Vec<Command> {
    let can_serve = |service: &Service| {
        service.spec.needs_ingress() && state.tasks_of(service.id).any(|task| task.is_ready())
    };
    let is_heir_ready = state.service_named(heir).is_some_and(|heir| can_serve(heir));
    let present = state.route_move(route);
    let holders = state
        .publishing_services()
        .filter(|service| service.spec.name != heir && service.spec.route_like(route).is_some());
    let command = |holder: &Arc<Service>| {
        let name = &holder.spec.name;
        let is_under_way = present.is_some_and(|it| it.from == *name && it.to == heir);
        let serves = present.is_none_or(|it| it.serving() == name) && can_serve(holder);
        let moving = |removes| {
            let switched = present.filter(|_| is_under_way).and_then(|it| it.switched);
            let mut access = state.access_of(name);
            // The specs may have lost these rules since.
            access.extend(
                present.filter(|it| it.from == *name).into_iter().flat_map(|it| it.access.clone()),
            );
            let moving = RouteMove {
                access,
                from: name.clone(),
                to: heir.to_owned(),
                removes,
                switched,
                rejected: None,
            };
            (Some(&moving) != present)
                .then(|| Command::MoveRoute { route: route.to_string(), moving })
        };
        let waits = is_under_way || (serves && !is_heir_ready);
        match fate(holder) {
            Fate::Untouched => None,
            Fate::Updated | Fate::Kept if waits => moving(false),
            Fate::Removed if waits => moving(true),
            Fate::Kept => Some(without(holder, &|own| own.to_string() == route.to_string())),
            Fate::Updated | Fate::Removed => None,
        }
    };
    holders.filter_map(command).collect()
}

/// Returns the routes that a service keeps until other services have taken them over.
pub fn leaving<'a>(state: &'a State, service: &'a Service) -> impl Iterator<Item = &'a Route> {
    let routes = service.spec.routes.iter();
    routes.filter(|route| state.route_move(route).is_some_and(|it| it.from == service.spec.name))
}

/// Returns whether a service waits for a route, and so gets requests only once it listens.
pub(crate) fn is_heir(state: &State, service: &Service) -> bool {
    state.route_moves().any(|(_, moving)| moving.to == service.spec.name)
}

/// Returns whether a service has just got a route, and its answers decide whether it keeps that.
pub fn is_on_trial(state: &State, service: &Service) -> bool {
    service.spec.max_errors_ppm.is_some()
        && state.route_moves().any(|(_, it)| it.to == service.spec.name && it.switched.is_some())
}

/// Returns why a service does not get the routes that were to move to it.
pub fn rejection<'a>(state: &'a State, heir: &Service) -> Option<&'a str> {
    state.route_moves().find_map(|(_, moving)| moving.rejection_of(heir))
}

/// Leaves the routes of a service that has failed with those that had them.
pub(crate) fn reject(draft: &mut Draft, heir: &Service, cause: &str) {
    let state = draft.state().clone();
    let rejected = Some(Rejection { spec_version: heir.spec_version, cause: cause.to_owned() });
    for (route, moving) in state.route_moves().filter(|(_, it)| it.to == heir.spec.name) {
        let moving =
            RouteMove { switched: None, rejected: rejected.clone(), ..RouteMove::clone(moving) };
        draft.decide(Command::MoveRoute { route: route.clone(), moving });
    }
}

fn without(service: &Service, is_lost: &dyn Fn(&Route) -> bool) -> Command {
    let mut spec = ServiceSpec::clone(&service.spec);
    spec.routes.retain(|route| !is_lost(route));
    supersede(service, spec)
}

/// Returns the update that gives a service this spec, and leaves its way back as it is.
pub fn supersede(service: &Service, spec: ServiceSpec) -> Command {
    Command::UpdateService {
        id: service.id,
        expect: None,
        spec: Arc::new(spec),
        vips: service.vips.clone(),
        kind: UpdateKind::Supersede,
    }
}

/// Switches the routes whose new services are ready, and then relieves the former ones.
pub(crate) fn run(draft: &mut Draft) {
    let state = draft.state().clone();
    for (route, moving) in state.route_moves() {
        let Some(former) = draft.state().service_named(&moving.from).cloned() else { continue };
        let Some(heir) = state.service_named(&moving.to) else { continue };
        let is_cleared = draft.clearances.as_ref().is_none_or(|all| all.may_finish(heir));
        let due = match moving.switched {
            None if moving.rejection_of(heir).is_some() => None,
            None => proved_at(&state, heir),
            Some(_) if is_on_trial(&state, heir) && !is_cleared => Some(draft.now() + POLL),
            Some(_) => relieved_at(&state, &former),
        };
        match (due, moving.switched) {
            (None, _) => {}
            (Some(due), _) if due > draft.now() => draft.wake(due),
            (Some(_), None) => {
                let moving = RouteMove {
                    switched: Some(draft.now()),
                    rejected: None,
                    ..RouteMove::clone(moving)
                };
                draft.decide(Command::MoveRoute { route: route.clone(), moving });
            }
            (Some(_), Some(_)) if moving.removes => {
                draft.decide(Command::RemoveService { id: former.id });
            }
            (Some(_), Some(_)) if leaving(draft.state(), &former).next().is_some() => {
                let lost = Vec::from_iter(leaving(&state, &former));
                draft.decide(without(&former, &|own| lost.contains(&own)));
            }
            (Some(_), Some(_)) => {}
        }
    }
}

/// Returns when a task of the service has served for long enough not to be one that crashes at its start.
fn proved_at(state: &State, heir: &Service) -> Option<Time> {
    let ready = state
        .tasks_of(heir.id)
        .filter(|task| task.is_ready() && task.spec_version == heir.spec_version);
    let watch = heir.spec.update.monitor.unwrap_or(UpdateConfig::MONITOR);
    ready.filter_map(|task| task.ran_since).min().map(|since| since + watch)
}

/// Returns when no edge sends requests for its leaving routes to a service any more.
fn relieved_at(state: &State, former: &Service) -> Option<Time> {
    let mut switches = leaving(state, former).map(|route| state.route_move(route)?.switched);
    switches.try_fold(Time::default(), |last, at| Some(last.max(at? + FOLLOW)))
}
