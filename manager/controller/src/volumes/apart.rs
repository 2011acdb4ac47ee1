//! Keeps a service off the data of its counterpart.
//!
//! Counterparts run the same program on one volume name or host path, and each is pinned to nodes by a
//! constraint that the other lacks, as the members of a replicated database are. Labels change, so
//! constraints alone do not show whether they are meant to meet. The nodes on which they have written do.

use std::collections::BTreeSet;

use weft_model::{
    NodeId, Rejected, Service, State, Task,
    object::Slot,
    spec::{Access, Constraint, Mount, ServiceSpec, VolumeScope},
    stack,
};

use super::{Obstacle, copies, has_started, is_shared, kinds, node_name};
use crate::{
    constraints::{allows, is_apart},
    host_paths,
};

pub(crate) const HINT: &str = "correct the labels of the nodes, or the constraints; if both may \
     write the same files, remove this service, and deploy it with the constraints of the other";

/// Files that each node has for itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Data {
    Volume { name: String, subpath: String },
    Path(String),
}

impl std::fmt::Display for Data {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Volume { name, .. } => write!(formatter, "volume {name}"),
            Self::Path(path) => formatter.write_str(path),
        }
    }
}

/// Returns whether a template gives each service, task or node another name or path.
fn is_private(template: &str) -> bool {
    [".Service", ".Node", ".Task.ID", ".Task.Name"].iter().any(|field| template.contains(field))
}

/// Returns the data that a service writes and expects no other to write.
fn written(state: &State, spec: &ServiceSpec) -> BTreeSet<Data> {
    let container = &spec.container;
    let volumes = container.mounts.iter().filter_map(|mount| {
        let Mount::Volume { name, subpath, access, scope, labels, .. } = mount else { return None };
        let is_data = *access == Access::ReadWrite
            && *scope == VolumeScope::Cluster
            && !name.is_empty()
            && !is_private(name)
            && !is_shared(labels)
            && !kinds::is_on_all_nodes(state, mount);
        is_data.then(|| Data::Volume { name: name.clone(), subpath: subpath.clone() })
    });
    let paths = host_paths::paths(container);
    let label = spec.labels.get(stack::ANY_NODE);
    let are_local = label.is_none_or(|value| !value.eq_ignore_ascii_case("true"));
    let local = host_paths::written(&paths).filter(|path| are_local && !is_private(path));
    volumes.chain(local.cloned().map(Data::Path)).collect()
}

fn is_single_writer(spec: &ServiceSpec) -> bool {
    spec.mode.replicas().is_some_and(|replicas| replicas <= 1)
        && !spec.mode.is_job()
        && spec.container.one_off.is_none()
        && !spec.container.mounts.is_empty()
}

fn may_have_counterparts(spec: &ServiceSpec) -> bool {
    spec.placement.constraints.iter().any(Constraint::pins) && is_single_writer(spec)
}

fn have_different_pins(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let has_own_pin = |first: &ServiceSpec, second: &ServiceSpec| {
        let mut pins = first.placement.constraints.iter().filter(|constraint| constraint.pins());
        pins.any(|pin| !second.placement.constraints.contains(pin))
    };
    has_own_pin(one, other) && has_own_pin(other, one)
}

fn are_declared_members(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    !one.member_of.is_empty()
        && one.member_of == other.member_of
        && stack::name(&one.labels) == stack::name(&other.labels)
}

/// Returns whether two services could be members of one database. Those often have their number in
/// an argument, such as `--server-id=2`.
fn run_same_program(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let without_digits = |spec: &ServiceSpec| {
        let words = spec.container.command().into_iter();
        Vec::from_iter(words.map(|word| word.replace(|letter: char| letter.is_ascii_digit(), "")))
    };
    are_declared_members(one, other)
        || (one.container.image_name() == other.container.image_name()
            && without_digits(one) == without_digits(other))
}

/// Returns data that two services would both write with the same program if they ran on one node.
fn common_data(state: &State, one: &ServiceSpec, other: &ServiceSpec) -> Option<Data> {
    let are_alike = one.name != other.name
        && is_single_writer(one)
        && is_single_writer(other)
        && run_same_program(one, other);
    if !are_alike {
        return None;
    }
    let own = written(state, one);
    let theirs = written(state, other);
    // Unrelated databases with one image may have a place for logs or backups in common.
    let are_related = own == theirs || are_declared_members(one, other);
    own.intersection(&theirs).next().filter(|_| are_related).cloned()
}

/// Like [`common_data`], if the services are counterparts.
pub(super) fn contested(state: &State, one: &ServiceSpec, other: &ServiceSpec) -> Option<Data> {
    if !have_different_pins(one, other) {
        return None;
    }
    common_data(state, one, other)
}

/// Returns the counterparts of a service, each with data that both write.
fn counterparts<'a>(
    state: &'a State,
    spec: &'a ServiceSpec,
) -> impl Iterator<Item = (&'a Service, Data)> {
    let others = may_have_counterparts(spec).then(|| state.services()).into_iter().flatten();
    others.filter_map(move |other| Some((&**other, contested(state, spec, &other.spec)?)))
}

/// Returns the counterparts that must not be met. A host path may be on a network file system, which
/// the managers do not know, so it counts only for declared members.
fn excluded<'a>(
    state: &'a State,
    spec: &'a ServiceSpec,
) -> impl Iterator<Item = (&'a Service, Data)> {
    counterparts(state, spec).filter(|(other, data)| {
        matches!(data, Data::Volume { .. }) || are_declared_members(spec, &other.spec)
    })
}

fn started_tasks<'a>(state: &'a State, service: &Service) -> impl Iterator<Item = &'a Task> {
    let tasks = state.tasks_of(service.id).map(|task| &**task);
    tasks.filter(|task| matches!(task.slot, Slot::Replica(_)) && has_started(task))
}

/// Returns the node on which a service runs, or else has run last.
fn last_node(state: &State, service: &Service) -> Option<NodeId> {
    let order = |task: &&Task| (task.is_live(), task.status.since, task.meta.created);
    started_tasks(state, service).max_by_key(order)?.node
}

fn ran_at_once(one: &Task, other: &Task) -> bool {
    let began_before_end = |first: &Task, second: &Task| {
        let start = first.ran_since.unwrap_or(first.status.since);
        !second.status.state.is_final() || start < second.status.since
    };
    began_before_end(one, other) && began_before_end(other, one)
}

fn have_met_on(state: &State, service: &Service, other: &Service, node: Option<NodeId>) -> bool {
    let on_node = |user| started_tasks(state, user).filter(|task| task.node == node);
    on_node(service).any(|own| on_node(other).any(|theirs| ran_at_once(own, theirs)))
}

/// Returns whether two services have run side by side on a node.
pub(super) fn have_met(state: &State, service: &Service, other: &Service) -> bool {
    started_tasks(state, service).any(|task| have_met_on(state, service, other, task.node))
}

/// Returns whether two services have tasks on one node at present.
pub(super) fn share_a_node(state: &State, service: &Service, other: &Service) -> bool {
    let live = started_tasks(state, service).filter(|task| task.is_live());
    live.filter_map(|task| task.node).any(|node| is_live_on(state, other, node))
}

fn is_live_on(state: &State, service: &Service, node: NodeId) -> bool {
    state.tasks_of(service.id).any(|task| task.is_live() && task.node == Some(node))
}

/// Returns the counterpart whose data `service` would write on a node, and that data.
pub(crate) fn occupant<'a>(
    state: &'a State,
    service: &'a Service,
    node: NodeId,
) -> Option<(&'a Service, Data)> {
    if !may_have_counterparts(&service.spec) {
        return None;
    }
    let own_node = last_node(state, service);
    if own_node == Some(node) {
        return None;
    }
    excluded(state, &service.spec).find(|(other, data)| {
        let is_there = is_live_on(state, other, node) || last_node(state, other) == Some(node);
        // Without tasks, as after `stack rm`, only the copies of a volume show that they were apart.
        let having = match data {
            Data::Volume { name, .. } => copies(state, name),
            Data::Path(_) => BTreeSet::new(),
        };
        let has_other_data = match own_node {
            Some(_) => !have_met(state, service, other),
            None => having.iter().any(|id| *id != node),
        };
        let reachable = |user: &Service| -> BTreeSet<NodeId> {
            let is_allowed = |id: &NodeId| state.node(*id).is_some_and(|node| allows(user, node));
            having.iter().copied().filter(is_allowed).collect()
        };
        let will_be_there = || {
            reachable(other) == BTreeSet::from([node])
                && reachable(service).iter().any(|id| *id != node)
        };
        has_other_data && (is_there || will_be_there())
    })
}

/// Refuses a spec with which a service and its counterpart would be none any more, because
/// [`occupant`] would then let them meet.
pub(super) fn check(state: &State, spec: &ServiceSpec) -> Result<(), Rejected> {
    let Some(present) = state.service_named(&spec.name) else { return Ok(()) };
    for (other, data) in excluded(state, &present.spec) {
        // The update that has made them counterparts can be taken back.
        let is_rollback = present.previous.as_ref().is_some_and(|previous| {
            previous.placement == spec.placement && !have_different_pins(previous, &other.spec)
        });
        let were_apart = !have_met(state, present, other)
            && last_node(state, other).is_some()
            && (last_node(state, present).is_some() || is_apart(state, &other.spec, &present.spec));
        if !were_apart
            || is_rollback
            || !written(state, spec).contains(&data)
            || contested(state, spec, &other.spec).is_some()
            || (is_apart(state, spec, &other.spec) && is_apart(state, &other.spec, spec))
        {
            continue;
        }
        // Members that run may get a new command, one after the other.
        let is_held_back = |waiting: &Service, wanted: &ServiceSpec, holder: &Service| {
            state.tasks_of(waiting.id).any(|task| task.is_live() && task.stuck.is_some())
                && last_node(state, holder).and_then(|id| state.node(id)).is_some_and(|node| {
                    wanted.placement.constraints.iter().all(|constraint| constraint.allows(node))
                })
        };
        if common_data(state, spec, &other.spec).is_some()
            || is_held_back(present, spec, other)
            || is_held_back(other, &other.spec, present)
        {
            let name = &spec.name;
            return Err(Rejected::Forbidden {
                what: format!("{name} would write {data} beside {}", other.spec.name),
                why: "each has had its own, and the constraints do not keep them apart".to_owned(),
                hint: format!(
                    "correct the constraints or the labels; if both may write the same files: weft \
                     service rm {name}, and deploy it again; to replace {0}: weft service rm {0}",
                    other.spec.name
                ),
            });
        }
    }
    Ok(())
}

/// Returns a warning for each service with the same program and host path that a pinned one may meet
/// although the scheduler does not keep them apart.
pub(super) fn notices(state: &State, service: &Service) -> Vec<String> {
    let spec = &service.spec;
    let notice = |other: &ServiceSpec| {
        let Data::Path(path) = common_data(state, spec, other)? else { return None };
        (!have_different_pins(spec, other) && !is_apart(state, spec, other)).then(|| {
            format!(
                "{} and {} run the same program on {path}, and both write it",
                spec.name, other.name
            )
        })
    };
    let others = may_have_counterparts(spec).then(|| state.services()).into_iter().flatten();
    let pinned = others.map(|other| &*other.spec).filter(|other| may_have_counterparts(other));
    pinned.filter_map(notice).collect()
}

/// Returns the counterparts that write a host path of a service, and have not done so beside it.
pub(crate) fn path_rivals<'a>(state: &'a State, service: &'a Service) -> Vec<&'a Service> {
    let all = counterparts(state, &service.spec);
    let of_paths = all.filter(|(_, data)| matches!(data, Data::Path(_))).map(|(other, _)| other);
    of_paths.filter(|other| !have_met(state, service, other)).collect()
}

/// Describes each counterpart that `service` has joined on its node, after they had run apart.
pub fn hazards(state: &State, service: &Service) -> Vec<Obstacle> {
    let node = is_single_writer(&service.spec).then(|| last_node(state, service)).flatten();
    let Some(node) = node.filter(|node| is_live_on(state, service, *node)) else {
        return Vec::new();
    };
    let elsewhere = || started_tasks(state, service).filter(|task| task.node != Some(node));
    if elsewhere().next().is_none() {
        return Vec::new();
    }
    let describe = |(other, data): (&Service, Data)| {
        // Services that have moved together, or that only the scheduler had spread, have no such task.
        let ran_apart = |own: &Task| {
            let former = own.node.and_then(|id| state.node(id));
            former.is_none_or(|node| !allows(other, node))
                && !have_met_on(state, service, other, own.node)
                && started_tasks(state, other).any(|theirs| ran_at_once(own, theirs))
        };
        (is_live_on(state, other, node) && elsewhere().any(ran_apart)).then(|| {
            let name = &service.spec.name;
            let reason = format!(
                "{name} has left its own node, and writes {data} on {} beside {}",
                node_name(state, node),
                other.spec.name
            );
            let mark = match data {
                Data::Volume { .. } => "mark the volume as shared".to_owned(),
                Data::Path(_) => {
                    format!("weft service update --label-add {}=true {name}", stack::ANY_NODE)
                }
            };
            let hint = format!(
                "weft service scale {name}=0, and correct the labels or constraints; if both may \
                 write the same files: {mark}"
            );
            Obstacle { reason, hint }
        })
    };
    // A stored service may have taken the constraints of its counterpart.
    let former = service.previous.iter().flat_map(|previous| counterparts(state, previous));
    let mut all = Vec::from_iter(counterparts(state, &service.spec).chain(former));
    let mut seen = BTreeSet::new();
    let own = written(state, &service.spec);
    all.retain(|(other, data)| own.contains(data) && seen.insert(other.id));
    all.into_iter().filter_map(describe).collect()
}
