//! Services that run the same program on a path of a host, as the old and the new name of a renamed
//! service do. Different programs often share a path on purpose, so those do not count.

use weft_model::{
    Rejected, State,
    spec::{ContainerSpec, Mount, ServiceSpec},
    stack,
};

use super::{apart, sharing::may_write_apart};
use crate::{
    constraints::{covers, is_apart},
    host_paths::{paths, written},
};

/// Refuses a spec with a new twin in its stack that is not deployed with it.
pub(super) fn check(
    state: &State,
    spec: &ServiceSpec,
    is_deployed_with: &dyn Fn(&ServiceSpec) -> bool,
) -> Result<(), Rejected> {
    if stack::name(&spec.labels).is_none() {
        return Ok(());
    }
    let present = state.service_named(&spec.name).filter(|present| is_single(&present.spec));
    // The program does not count here: two services may get a new one, one after the other.
    let writes_already = |other: &ServiceSpec, path: &String| {
        present.zip(state.service_named(&other.name)).is_some_and(|(present, other)| {
            let had_own = may_write_apart(state, &present.spec, &other.spec)
                && !apart::have_met(state, present, other);
            !had_own && written(&paths(&present.spec.container)).any(|old| old == path)
        })
    };
    let mut twins = of(state, spec).filter(|(other, path)| {
        could_be_renamed(spec, other)
            && !writes_already(other, path)
            && !is_deployed_with(other)
            && !may_write_apart(state, spec, other)
    });
    let Some((other, path)) = twins.next() else { return Ok(()) };
    let other = &other.name;
    Err(Rejected::Forbidden {
        what: format!("{} would write {path} beside {other}", spec.name),
        why: "they run the same program, and are not deployed together".to_owned(),
        hint: format!(
            "to replace {other}: weft service rm {other}; to run both, put both in the file"
        ),
    })
}

/// Returns a warning for each twin in another project, which may be this one under its former name.
pub(super) fn notices(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let is_of_other_project = |other: &ServiceSpec| {
        spec.in_project
            && other.in_project
            && stack::name(&other.labels) != stack::name(&spec.labels)
    };
    let notice = |(other, path): (&ServiceSpec, String)| {
        format!(
            "{} and {} run the same program on {path}, and both write it",
            spec.name, other.name
        )
    };
    of(state, spec).filter(|(other, _)| is_of_other_project(other)).map(notice).collect()
}

/// Returns whether two twins could be the two names of one service in a stack.
fn could_be_renamed(spec: &ServiceSpec, other: &ServiceSpec) -> bool {
    stack::name(&other.labels) == stack::name(&spec.labels) && other.ports == spec.ports
}

fn of<'a>(
    state: &'a State,
    spec: &'a ServiceSpec,
) -> impl Iterator<Item = (&'a ServiceSpec, String)> {
    let own = if is_single(spec) { written_binds(&spec.container) } else { Vec::new() };
    let has_paths = !own.is_empty();
    let others = state.services().take_while(move |_| has_paths).map(|service| &*service.spec);
    others
        .filter(|other| other.name != spec.name && is_single(other))
        .filter(|other| other.container.has_program_of(&spec.container))
        .filter(|other| covers(spec, other) || !is_apart(state, spec, other))
        .filter_map(move |other| {
            let (path, _) =
                written_binds(&other.container).into_iter().find(|bind| own.contains(bind))?;
            Some((other, path))
        })
}

fn is_single(spec: &ServiceSpec) -> bool {
    spec.mode.replicas() == Some(1) && !spec.mode.is_job() && spec.container.one_off.is_none()
}

/// Returns the sources and targets of the bind mounts that hold data.
fn written_binds(container: &ContainerSpec) -> Vec<(String, &String)> {
    let all = paths(container);
    let binds = container.mounts.iter().filter_map(|mount| {
        let Mount::Bind { source, target, .. } = mount else { return None };
        let source = std::path::Path::new(source);
        Some((written(&all).find(|path| source == std::path::Path::new(path))?.clone(), target))
    });
    binds.collect()
}
