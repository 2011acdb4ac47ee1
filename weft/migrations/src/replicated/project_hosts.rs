//! A client of 0.4.0 kept a service of a Compose project with the paths of its host by a constraint that
//! no user had written. A binding takes its place, so that a rollback cannot return the service to a
//! host that its data has left.

use std::collections::BTreeSet;

use weft_model::{
    Command, Proposal, State,
    object::HostBinding,
    spec::{Constraint, ServiceSpec, host_paths},
    stack,
};

/// Label with the host name in that constraint.
const HOST: &str = "weft.compose.host";

pub(super) fn run(state: &mut State) {
    let before = state.clone();
    let specs = before.services().map(|service| &*service.spec);
    let commands = specs.filter_map(|spec| binding(&before, spec)).collect();
    state.rewrite_specs(&|spec| without_constraint(&before, spec));
    state
        .apply(before.revision(), &Proposal { now: before.now(), commands, ..Proposal::default() });
}

/// Returns the command that binds a service, unless 0.5.0 has done that.
fn binding(state: &State, spec: &ServiceSpec) -> Option<Command> {
    let (project, hostname) = (stack::name(&spec.labels)?, generated(state, spec)?.hostname);
    if is_bound(state, spec) {
        return None;
    }
    let binding = HostBinding {
        stack: project.to_owned(),
        node: node_named(state, hostname)?,
        hostname: hostname.to_owned(),
        paths: host_paths(&spec.container),
        is_chosen: false,
        is_active: true,
    };
    Some(Command::BindHost { service: spec.name.clone(), binding: Some(binding) })
}

fn is_bound(state: &State, spec: &ServiceSpec) -> bool {
    state.host_binding(&spec.name).is_some_and(|it| stack::name(&spec.labels) == Some(&it.stack))
}

fn without_constraint(state: &State, spec: &ServiceSpec) -> Option<ServiceSpec> {
    let generated = generated(state, spec)?;
    // Without a binding, only the constraint keeps the service from starting empty.
    let present = state.service_named(&spec.name).map(|service| &*service.spec);
    if !is_bound(state, spec) && present.and_then(|present| binding(state, present)).is_none() {
        return None;
    }
    let mut spec = ServiceSpec { in_project: true, ..spec.clone() };
    spec.placement.constraints.remove(generated.position);
    spec.labels.remove(HOST);
    Some(spec)
}

/// The constraint that the client has added.
struct Generated<'a> {
    hostname: &'a str,
    position: usize,
}

fn generated<'a>(state: &'a State, spec: &'a ServiceSpec) -> Option<Generated<'a>> {
    let hostname = spec.labels.get(HOST).or_else(|| host_of_sidecar(state, spec))?;
    let constraint: Constraint = format!("node.hostname=={hostname}").parse().ok()?;
    // If it is there twice, the file names the node too, and one stays.
    let position = spec.placement.constraints.iter().position(|other| *other == constraint)?;
    Some(Generated { hostname, position })
}

/// The owner of a network namespace has got the constraint of its sidecar, but not the label.
fn host_of_sidecar<'a>(state: &'a State, owner: &ServiceSpec) -> Option<&'a String> {
    let project = stack::name(&owner.labels).filter(|_| !owner.in_project)?;
    let releases = state.stack_releases(project).iter();
    releases
        .filter(|release| release.services.iter().any(|spec| **spec == *owner))
        .flat_map(|release| &release.services)
        .filter(|spec| spec.container.network_of == owner.name)
        .find_map(|spec| spec.labels.get(HOST))
}

/// Returns `None` unless exactly one node has the name.
fn node_named(state: &State, hostname: &str) -> Option<weft_model::NodeId> {
    let named = state.nodes().filter(|node| node.description.hostname == hostname);
    let ids = BTreeSet::from_iter(named.map(|node| node.id));
    ids.first().copied().filter(|_| ids.len() == 1)
}
