//! Volumes that pass from one service to another. A node keeps its own containers from starting
//! beside an ending writer, but sees neither the writers of a share on other nodes, nor a task that
//! an update is about to take the volume from.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use weft_model::{
    Rejected, Service, State, Task,
    object::{NodeState, StackRelease},
    spec::{Access, ContainerSpec, Mount, ServiceSpec, VolumeScope},
};

use super::{apart, sharing};
use crate::{constraints::covers, origin::Origin, templates};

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
pub(crate) fn claim(state: &State, spec: &ServiceSpec, origin: &Origin) -> Result<(), Rejected> {
    super::path_twins::check(state, spec, &|other| are_together(state, spec, other, origin))?;
    apart::check(state, spec)?;
    rivals(state, spec, origin).map(drop)
}

/// Records in a spec the services with which it has a volume in common, but not on purpose.
pub fn note_rivals(state: &State, spec: &mut ServiceSpec, origin: &Origin) {
    if spec.container.mounts.is_empty() {
        spec.rivals.clear();
    } else if let Ok(rivals) = rivals(state, spec, origin) {
        spec.rivals = rivals;
    }
}

fn rivals(state: &State, own: &ServiceSpec, origin: &Origin) -> Result<BTreeSet<String>, Rejected> {
    let is_companion = |other: &ServiceSpec| {
        are_together(state, own, other, origin) || has_own_copies(state, own, other)
    };
    let had_own_copy = |other: &ServiceSpec| {
        let services = state.service_named(&own.name).zip(state.service_named(&other.name));
        services.is_some_and(|(present, other)| {
            has_own_copies(state, &present.spec, &other.spec)
                && !apart::have_met(state, present, other)
        })
    };
    state.claim_volumes(own, &is_companion, &had_own_copy)
}

/// Returns whether two specs are of one file, or have been in one release with the same volumes.
fn are_together(state: &State, own: &ServiceSpec, other: &ServiceSpec, origin: &Origin) -> bool {
    let Origin::Written(names) = origin else {
        let has = |release: &StackRelease, now: &ServiceSpec| {
            let then = release.service(&now.name);
            then.is_some_and(|then| written(&then.container).eq(written(&now.container)))
        };
        let history = state.stack_history(weft_model::stack::name(&own.labels).unwrap_or_default());
        return !own.is_rival_of(other)
            && history.iter().any(|release| has(release, own) && has(release, other));
    };
    names.contains(&other.name)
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
