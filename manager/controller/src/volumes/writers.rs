//! Volumes that pass from one service to another. A node keeps its own containers from starting
//! beside an ending writer, but sees neither the writers of a share on other nodes, nor a task that
//! an update is about to take the volume from.

use std::{cell::OnceCell, collections::BTreeMap, sync::Arc};

use weft_model::{
    Rejected, Service, State, Task,
    object::NodeState,
    spec::{Access, ContainerSpec, Mount, ServiceSpec, VolumeScope},
};

use super::{apart, sharing};
use crate::{constraints::covers, templates};

/// Returns the names and targets of the volumes that a container writes, other than caches.
fn written(container: &ContainerSpec) -> impl Iterator<Item = (&String, &String)> {
    container.mounts.iter().filter_map(|mount| match mount {
        Mount::Volume {
            name,
            target,
            access: Access::ReadWrite,
            scope: VolumeScope::Cluster,
            ..
        } if !name.is_empty() => Some((name, target)),
        _ => None,
    })
}

fn written_by(state: &State, task: &Task) -> Vec<String> {
    let has_templates = written(&task.container).any(|(name, _)| name.contains(templates::ACTION));
    let expanded = has_templates.then(|| templates::expanded(task, state).ok().flatten()).flatten();
    written(expanded.as_ref().unwrap_or(&task.container)).map(|(name, _)| name.clone()).collect()
}

/// Returns the volumes that a task may still write, although its service is done with them.
pub(crate) fn left_by(state: &State, task: &Task) -> Vec<String> {
    let node = task.node.and_then(|id| state.node(id));
    if task.status.state.is_final() || node.is_none_or(|it| it.state == NodeState::Down) {
        return Vec::new();
    }
    let service = state.service(task.service).filter(|it| it.spec.mode.replicas() != Some(0));
    let is_kept =
        |name| service.is_some_and(|it| written(&it.spec.container).any(|it| it.0 == name));
    let all = written(&task.container).zip(written_by(state, task));
    all.filter(|((template, _), _)| !is_kept(*template)).map(|(_, name)| name).collect()
}

/// The tasks of [`left_by`] for each volume, collected on first use.
#[derive(Default)]
pub(crate) struct Leaving(OnceCell<BTreeMap<String, Vec<Arc<Task>>>>);

impl Leaving {
    /// Returns a task of another service that must end before `task` starts, and their volume.
    pub(crate) fn awaited(&self, state: &State, task: &Task) -> Option<(Arc<Task>, String)> {
        written_by(state, task).into_iter().find_map(|name| {
            // Services that have written a volume side by side do so on purpose.
            let is_companion = |other: &Task| {
                state.tasks_of(task.service).any(|own| {
                    own.ran_since.and(other.ran_since).is_some_and(|start| {
                        !own.status.state.is_final() || own.status.since > start
                    }) && written_by(state, own).contains(&name)
                })
            };
            let mut others = self.0.get_or_init(|| Self::collect(state)).get(&name)?.iter();
            let other = others.find(|it| it.service != task.service && !is_companion(it))?;
            Some((Arc::clone(other), name))
        })
    }

    fn collect(state: &State) -> BTreeMap<String, Vec<Arc<Task>>> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for task in state.tasks().filter(|task| !task.container.mounts.is_empty()) {
            for name in left_by(state, task) {
                all.entry(name).or_default().push(Arc::clone(task));
            }
        }
        all
    }
}

/// Checks the volumes of a spec that is about to be stored; see [`State::claim_volumes`].
pub fn claim(
    state: &State,
    spec: &mut ServiceSpec,
    is_deployed_with: &dyn Fn(&ServiceSpec) -> bool,
) -> Result<(), Rejected> {
    if spec.container.mounts.is_empty() {
        spec.rivals.clear();
        return Ok(());
    }
    super::path_twins::check(state, spec, is_deployed_with)?;
    apart::check(state, spec)?;
    let own = spec.clone();
    let is_companion =
        |other: &ServiceSpec| is_deployed_with(other) || has_own_copies(state, &own, other);
    let had_own_copy = |other: &ServiceSpec| {
        let services = state.service_named(&own.name).zip(state.service_named(&other.name));
        services.is_some_and(|(present, other)| {
            has_own_copies(state, &present.spec, &other.spec)
                && !apart::have_met(state, present, other)
        })
    };
    state.claim_volumes(spec, &is_companion, &had_own_copy)
}

/// Returns whether two services run on different nodes, and so write different volumes of one name.
pub fn has_own_copies(state: &State, spec: &ServiceSpec, other: &ServiceSpec) -> bool {
    let is_common = |mount: &&Mount| {
        matches!(mount, Mount::Volume { name, .. }
            if written(&other.container).any(|(theirs, _)| theirs == name))
    };
    let mut common = spec.container.mounts.iter().filter(is_common);
    sharing::may_write_apart(state, spec, other)
        && !common.any(|mount| super::kinds::is_on_all_nodes(state, mount))
}

/// Like [`claim`], for a change of one service. Docker's client deploys a stack that way.
pub fn claim_alone(state: &State, spec: &mut ServiceSpec) -> Result<(), Rejected> {
    let present = state.service_named(&spec.name);
    let stack = weft_model::stack::name(&spec.labels).map(str::to_owned);
    claim(state, spec, &|other| {
        stack.is_some()
            && weft_model::stack::name(&other.labels) == stack.as_deref()
            && present.is_none_or(|present| !present.spec.is_rival_of(other))
    })
}

/// Like [`claim`], for a return to an earlier spec. A volume may have passed to another service since.
pub fn claim_again(state: &State, spec: &mut ServiceSpec) -> Result<(), Rejected> {
    let releases = state.stack_releases(weft_model::stack::name(&spec.labels).unwrap_or_default());
    if releases.is_empty() {
        return claim_alone(state, spec);
    }
    let own = spec.clone();
    let is_same = |then: &ServiceSpec, now: &ServiceSpec| {
        then.name == now.name && written(&then.container).eq(written(&now.container))
    };
    claim(state, spec, &|other| {
        !own.is_rival_of(other)
            && releases.iter().any(|release| {
                [&own, other]
                    .iter()
                    .all(|now| release.services.iter().any(|then| is_same(then, now)))
            })
    })
}

/// Returns the other services that run the same program on a volume of `service`, as the old and
/// the new name of a renamed service do, each with that volume.
pub fn twins<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = (&'a Service, &'a String)> {
    let is_single = |it: &Service| it.spec.mode.replicas() == Some(1) && !it.spec.mode.is_job();
    let own = written(&service.spec.container);
    own.filter(move |(name, _)| is_single(service) && !name.contains(".Service")).flat_map(
        move |mount| {
            let others = state.services().filter(move |other| {
                other.id != service.id
                    && is_single(other)
                    && written(&other.spec.container).any(|it| it == mount)
                    && other.spec.container.has_program_of(&service.spec.container)
                    && subpath_at(other, mount.1) == subpath_at(service, mount.1)
                    && (covers(&service.spec, &other.spec)
                        || !has_own_copies(state, &service.spec, &other.spec)
                        || apart::share_a_node(state, service, other))
            });
            others.map(move |other| (&**other, mount.0))
        },
    )
}

fn subpath_at<'a>(service: &'a Service, place: &str) -> Option<&'a String> {
    service.spec.container.mounts.iter().find_map(|mount| match mount {
        Mount::Volume { target, subpath, .. } if target == place => Some(subpath),
        _ => None,
    })
}
