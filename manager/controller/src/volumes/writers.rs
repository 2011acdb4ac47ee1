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
    spec::{Access, ContainerSpec, Mount, ServiceSpec, VolumeScope, data_paths},
    stack,
};

use super::kinds;
use crate::{constraints::are_apart, origin::Origin, templates};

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

/// Checks the volumes of a spec that is about to be stored against those of other services.
pub(crate) fn check(state: &State, spec: &ServiceSpec, origin: &Origin) -> Result<(), Rejected> {
    state.check_volume_owners(spec)?;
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

/// How two services stand to a name or path that both write.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    /// The services share the data on purpose.
    Together,
    /// Each service has its own data.
    Separate,
    /// The services would share the data by accident, so only one may have tasks.
    Rival,
}

/// Returns the names and paths that two services write, and that neither marks as shared. Unrelated
/// services often have a directory in common, so that counts only within a stack.
fn in_common(own: &ServiceSpec, other: &ServiceSpec) -> Vec<String> {
    let mut all = Vec::from_iter(own.written_with(other).map(str::to_owned));
    let is_held = |spec: &ServiceSpec| {
        spec.mode.replicas().is_some()
            && !spec.mode.is_job()
            && !spec.labels.contains_key(stack::ANY_NODE)
    };
    let stack = stack::name(&own.labels);
    if stack.is_some() && stack == stack::name(&other.labels) && is_held(own) && is_held(other) {
        let theirs = data_paths(&other.container);
        let own = data_paths(&own.container).into_iter();
        let common = own.filter(|(path, is_shared)| !is_shared && theirs.get(path) == Some(&false));
        all.extend(common.map(|(path, _)| path).filter(|path| !path.contains(".Service")));
    }
    all
}

fn relation(
    state: &State,
    own: &ServiceSpec,
    other: &Service,
    data: &str,
    origin: &Origin,
) -> Relation {
    let name = templates::in_slot(data, other, 1).unwrap_or_default();
    let volume_of = |service: &str| state.volumes_named(&name).find(|it| it.is_claimed_by(service));
    let other = &other.spec;
    let present = state.service_named(&own.name).map(|service| &service.spec);
    let present = present.filter(|present| in_common(present, other).iter().any(|it| it == data));
    let is_on_all_nodes = own.container.mounts.iter().any(|mount| {
        matches!(mount, Mount::Volume { name, .. } if name == data)
            && kinds::is_on_all_nodes(state, mount)
    });
    let is_same = volume_of(&own.name).zip(volume_of(&other.name)).map(|(one, two)| one == two);
    // A path that holds no slot is a file, a socket or a share.
    let is_no_directory = data.starts_with('/')
        && state.nodes().any(|node| node.description.volumes.other_paths.contains(&name));
    if is_same == Some(false) {
        Relation::Separate
    } else if is_no_directory || present.is_some_and(|present| !present.is_rival_of(other)) {
        Relation::Together
    } else if is_same.is_none() && !is_on_all_nodes && are_apart(state, own, other) {
        Relation::Separate
    } else if are_together(state, own, other, origin) {
        Relation::Together
    } else if present.is_some_and(|present| present.wants_tasks() && other.wants_tasks()) {
        // They were admitted as separate, and one has yet to get its volume.
        Relation::Separate
    } else {
        Relation::Rival
    }
}

fn rivals(state: &State, own: &ServiceSpec, origin: &Origin) -> Result<BTreeSet<String>, Rejected> {
    let mut rivals = BTreeSet::new();
    let present = state.service_named(&own.name).map(|service| &service.spec);
    for other in state.services().filter(|other| other.spec.name != own.name) {
        for data in in_common(own, &other.spec) {
            let relation = relation(state, own, other, &data, origin);
            let other = &other.spec;
            if relation == Relation::Rival && own.wants_tasks() && other.wants_tasks() {
                return Err(Rejected::Forbidden {
                    what: format!(
                        "{} would write {} beside {}",
                        own.name,
                        super::title(&data),
                        other.name
                    ),
                    why: "they are not deployed together".to_owned(),
                    hint: own.remedy_for_rival(other),
                });
            }
            // The file of a pair that has always had its own volumes must deploy without a change.
            let is_settled = relation == Relation::Separate
                && present.is_some_and(|it| {
                    !it.is_rival_of(other) && in_common(it, other).contains(&data)
                });
            if relation != Relation::Together && !is_settled && !other.rivals.contains(&own.name) {
                rivals.insert(other.name.clone());
            }
        }
    }
    Ok(rivals)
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
