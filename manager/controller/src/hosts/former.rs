//! The specs that a client of 0.4.0 has made for a project. They do not say that they are of a project,
//! and name the host of their paths in a constraint that no user has written.

use weft_model::{Service, State, spec::ServiceSpec, stack};

use super::{notices::hostname, recorded};

/// Adapts an earlier spec of a service for a rollback. The service stays in its project, and on the
/// node to which it has moved since.
pub fn carry_over(state: &State, present: &Service, earlier: &mut ServiceSpec) {
    if !present.spec.in_project {
        return;
    }
    if let Some(position) = generated_constraint(state, earlier)
        && let Some(host) = recorded(state, present).map(|binding| hostname(state, binding))
        && let Ok(constraint) = format!("node.hostname=={host}").parse()
    {
        earlier.placement.constraints[position] = constraint;
        earlier.labels.entry(stack::HOST.to_owned()).and_modify(|label| host.clone_into(label));
    }
    if !earlier.in_project {
        earlier.in_project = true;
        earlier.readiness = present.spec.readiness;
    }
}

/// Returns whether clients of different releases have made the specs from the same file.
pub fn differ_only_by_client(state: &State, one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let is_marked = |spec: &ServiceSpec| (spec.in_project, spec.labels.contains_key(stack::HOST));
    let as_in_file = |spec: &ServiceSpec| {
        let mut plain = spec.clone();
        if let Some(position) = generated_constraint(state, spec) {
            plain.placement.constraints.remove(position);
        }
        plain.labels.retain(|key, _| key != stack::HOST && key != stack::NEAR_HOST);
        plain.readiness &= one.in_project == other.in_project;
        plain.in_project = false;
        plain.deployed.clear();
        plain
    };
    is_marked(one) != is_marked(other) && as_in_file(one) == as_in_file(other)
}

/// Returns the position of the constraint that the client has added.
fn generated_constraint(state: &State, spec: &ServiceSpec) -> Option<usize> {
    let host = spec.labels.get(stack::HOST).or_else(|| host_of_sidecar(state, spec))?;
    let generated = format!("node.hostname=={host}").parse().ok()?;
    let constraints = &spec.placement.constraints;
    let position = constraints.iter().position(|constraint| *constraint == generated)?;
    // If it is there twice, the file names the node too.
    (!constraints[position + 1..].contains(&generated)).then_some(position)
}

/// The owner of a network namespace has got the constraint of its sidecar, but not the label.
fn host_of_sidecar<'a>(state: &'a State, owner: &ServiceSpec) -> Option<&'a String> {
    let project = stack::name(&owner.labels).filter(|_| !owner.in_project)?;
    let releases = state.stack_releases(project).iter();
    releases
        .filter(|release| release.services.iter().any(|spec| **spec == *owner))
        .flat_map(|release| &release.services)
        .filter(|spec| spec.container.network_of == owner.name)
        .find_map(|spec| spec.labels.get(stack::HOST))
}
