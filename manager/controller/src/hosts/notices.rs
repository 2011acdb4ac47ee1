//! Texts about the data in the paths of hosts.

use weft_model::{NodeId, Service, State, object::HostBinding, stack};

use super::{
    binding,
    needs::{is_eligible, names_node},
    recorded,
};
use crate::{
    constraints::allows,
    host_paths::{overlaps, paths, written},
};

pub(crate) const HINT: &str = "to move the service, give it the constraint node.hostname==NODE; \
     if all nodes share the path, give it the deploy label weft.compose.any-node=true";

pub(crate) fn hostname<'a>(state: &'a State, binding: &'a HostBinding) -> &'a str {
    state.bound_host(binding).map_or(&binding.hostname, |node| &node.description.hostname)
}

/// Returns `stays on node n1, whose /data it uses`.
pub(crate) fn stay(state: &State, binding: &HostBinding) -> String {
    let used = written(&binding.paths).chain(binding.paths.keys()).next();
    format!(
        "stays on node {}, whose {} it uses",
        hostname(state, binding),
        used.map_or("network or devices", String::as_str)
    )
}

/// Returns the line of a plan for a service that is bound.
pub fn place(state: &State, service: &Service) -> Option<String> {
    let next =
        HostBinding { paths: paths(&service.spec.container), ..binding(state, service)?.clone() };
    Some(format!("{}: {}", service.spec.name, stay(state, &next)))
}

/// Returns the warnings for a service that has just been created or changed.
pub fn of_service(state: &State, service: &Service) -> Vec<String> {
    if !is_eligible(service) {
        return Vec::new();
    }
    let mut notices = of_paths(state, service);
    notices.extend(of_docker_socket(state, service));
    notices
}

/// On one host, a program with Docker's socket sees and controls its whole project.
fn of_docker_socket(state: &State, service: &Service) -> Vec<String> {
    let own = paths(&service.spec.container);
    let Some(socket) = own.keys().find(|path| path.ends_with("/docker.sock")) else {
        return Vec::new();
    };
    let name = &service.spec.name;
    let mut notices = vec![format!(
        "{name} mounts {socket}, which the daemon serves only with the setting docker-socket; it shows no \
         labels or names of Compose"
    )];
    let Some(host) = binding(state, service).and_then(|bound| state.bound_host(bound)) else {
        return notices;
    };
    let may_leave = |other: &Service| {
        let mut others = state.nodes().filter(|node| node.id != host.id);
        others.any(|node| allows(other, node) && super::excluding(state, other, node.id).is_none())
    };
    let project = state.stack_services(stack::name(&service.spec.labels).unwrap_or_default());
    let unseen =
        Vec::from_iter(project.filter(|other| may_leave(other)).map(|other| &*other.spec.name));
    if !unseen.is_empty() {
        let (unseen, host) = (unseen.join(", "), &host.description.hostname);
        notices.push(format!(
            "{name} sees only the containers of {host}, and {unseen:.300} may run elsewhere; give those \
             that it must see the constraint node.hostname=={host}"
        ));
    }
    notices
}

fn of_paths(state: &State, service: &Service) -> Vec<String> {
    let name = &service.spec.name;
    let own = paths(&service.spec.container);
    let Some(bound) = recorded(state, service) else { return Vec::new() };
    let host = hostname(state, bound);
    let mut notices = Vec::new();
    for (other, theirs) in state.host_bindings().filter(|(other, _)| *other != name) {
        let is_sibling = stack::name(&service.spec.labels) == Some(&theirs.stack);
        let exists = state.service_named(other).is_some();
        let there = hostname(state, theirs);
        // A project that was removed may be this one under its former name.
        if there != host && !names_node(service) && (is_sibling || !exists) {
            let unseen = written(&theirs.paths).find(|path| overlaps(&own, path));
            notices.extend(unseen.map(|path| format!("{name} runs on {host}, and does not see what {other} has written to {path} on {there}")));
        }
    }
    notices
}

/// Returns the warnings for a node that has been removed.
pub fn of_removed_node(state: &State, node: NodeId) -> Vec<String> {
    let notice = |service: &Service| {
        let bound = binding(state, service).filter(|bound| bound.node == node)?;
        Some(format!("{} {}; {HINT}", service.spec.name, stay(state, bound)))
    };
    state.services().filter_map(|service| notice(service)).collect()
}
