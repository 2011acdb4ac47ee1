//! Tells what a change opens, and on which nodes restrictions are not in force.

use std::{collections::BTreeSet, time::Duration};

use weft_manager_controller::rollback::Restrictions;
use weft_model::{Node, Service, State, Task, Time, access};
use weft_proto::{convert::node::state as node_state, v1};

use crate::{Manager, admit::Permission};

/// Time after which a node that has not applied its assignments counts as failing to. A node that is
/// cut off also counts as ready for less than this.
const LATE: Duration = Duration::from_secs(30);

pub(super) fn notices(before: &State, after: &State) -> Vec<String> {
    access::openings(before, after).iter().map(access::Opening::notice).collect()
}

/// Returns what a rollback does with restrictions. `keeps` is the wish of its request.
pub(super) fn restrictions(manager: &Manager, keeps: bool) -> Restrictions {
    match manager.consent().allows(Permission::OpenAccess) && !keeps {
        true => Restrictions::Lift,
        false => Restrictions::Keep,
    }
}

/// Returns the tasks that may run on a node, each with the service whose rules it has.
fn running<'a>(state: &'a State, node: &Node) -> impl Iterator<Item = (&'a Task, &'a Service)> {
    let tasks = state.tasks_on(node.id).filter(|task| !task.status.state.is_final());
    tasks.filter_map(|task| {
        Some((&**task, &**state.service(task.container.one_off.unwrap_or(task.service))?))
    })
}

/// A node that is away does not learn that its label has changed.
fn may_serve_routes(node: &Node) -> bool {
    node.is_edge()
        || !node.in_touch()
            && node.spec.labels.contains_key(Node::EDGE_LABEL)
            && node.meta.updated > node.since
}

pub(super) fn enforcement(
    manager: &Manager,
    state: &State,
    request: &v1::EnforcementRequest,
) -> v1::EnforcementResponse {
    let applied = manager.core.sessions.all_applied();
    let is_named = |service: &Service| {
        request
            .services
            .iter()
            .any(|name| name == "*" || name.eq_ignore_ascii_case(&service.spec.name))
    };
    let mut nodes = Vec::new();
    for node in state.nodes().filter(|node| {
        !node.left && applied.get(&node.id).is_none_or(|done| *done < request.revision)
    }) {
        let mut lacking = Vec::from_iter(
            running(state, node)
                .filter(|(_, service)| is_named(service))
                .map(|(task, _)| task.name()),
        );
        lacking.extend((request.routes && may_serve_routes(node)).then(|| "routes".to_owned()));
        if !lacking.is_empty() {
            let hostname = node.description.hostname.clone();
            nodes.push(v1::enforcement_response::Node {
                hostname,
                state: node_state(node.state).into(),
                lacking,
            });
        }
    }
    v1::EnforcementResponse { nodes }
}

/// Says which restrictions a node may not enforce.
pub(super) fn unenforced(manager: &Manager, state: &State, node: &Node) -> Option<String> {
    let routes =
        || state.service_routes().filter(|(_, route)| route.is_guarded() && may_serve_routes(node));
    let now = manager.core.clock.now();
    let behind = match node.in_touch() {
        true => manager.core.sessions.behind_for(node.id).filter(|time| *time > LATE)?,
        false if node.left => return None,
        false => now.since(node.since),
    };
    let is_missed = |change: Time| now.since(change) <= behind + LATE;
    let mut names = BTreeSet::new();
    for (task, service) in running(state, node) {
        // A policy has no date.
        let has_policy = state.policies().any(|(_, policy)| policy.to == service.spec.name);
        if has_policy || service.spec.rules.is_enforced() && is_missed(service.meta.updated) {
            names.insert(task.name());
        }
    }
    for (service, route) in routes() {
        if is_missed(service.meta.updated)
            || state
                .route_secret(&route.basic_auth)
                .is_some_and(|secret| is_missed(secret.meta.updated))
        {
            names.insert(format!("route {route}"));
        }
    }
    (!names.is_empty()).then(|| {
        format!("the latest rules may not be in force for {}", Vec::from_iter(names).join(", "))
    })
}
