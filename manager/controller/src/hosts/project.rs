//! A service that was deployed as part of a stack, and has since become part of a project.

use weft_model::{Service, spec::ServiceSpec, stack};

/// Adapts an earlier spec of a service for a rollback, so that the service stays in its project.
pub fn carry_over(present: &Service, earlier: &mut ServiceSpec) {
    if present.spec.in_project && !earlier.in_project {
        earlier.in_project = true;
        earlier.readiness = present.spec.readiness;
    }
}

/// Returns whether the specs are of the same file, and only one is of a project.
pub fn differ_only_in_project(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let as_in_file = |spec: &ServiceSpec| {
        let mut plain = ServiceSpec { in_project: false, readiness: false, ..spec.clone() };
        plain.labels.remove(stack::NEAR_HOST);
        plain.deployed.clear();
        plain
    };
    one.in_project != other.in_project && as_in_file(one) == as_in_file(other)
}
