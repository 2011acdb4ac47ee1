//! The nodes on which the task of a slot may run.

use weft_model::{NodeId, Service, State, object::Slot};

use super::{
    Obstacle, Use,
    claims::{self, Place},
    copies, defined, forks, needs_binding, node_name, title, uses,
};
use crate::constraints::allows;

/// The nodes on which a task finds its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Home {
    Anywhere,
    Node { node: NodeId, volume: String },
    Nowhere { reason: String, hint: String },
}

impl From<Obstacle> for Home {
    fn from(Obstacle { reason, hint }: Obstacle) -> Self {
        Self::Nowhere { reason, hint }
    }
}

/// Returns where a task of the service's current spec may run in this slot.
pub fn home(state: &State, service: &Service, slot: Slot) -> Home {
    let container = &service.spec.container;
    let mut found = Home::Anywhere;
    let on_one_node =
        defined::places(state, service, slot).into_iter().filter_map(|(volume, nodes)| {
            nodes
                .first()
                .filter(|_| nodes.len() == 1)
                .map(|node| Home::Node { node: *node, volume })
        });
    let uses = uses(state, service, container, slot);
    for next in on_one_node.chain(uses.iter().map(|usage| home_of(state, service, slot, usage))) {
        match (&found, next) {
            (_, Home::Anywhere) => {}
            (Home::Node { node: first, volume: one }, Home::Node { node, volume }) => {
                if *first != node {
                    let (first, second) = (node_name(state, *first), node_name(state, node));
                    return Home::Nowhere {
                        reason: format!(
                            "{} is on {first}, but {volume} is on {second}",
                            title(one)
                        ),
                        hint: format!(
                            "{}; or give up its data: weft volume forget {volume}",
                            how_to_move(state, &service.spec.name, &volume, &first)
                        ),
                    };
                }
            }
            (_, nowhere @ Home::Nowhere { .. }) => return nowhere,
            (_, node @ Home::Node { .. }) => found = node,
        }
    }
    found
}

/// Returns the commands that bring the data of a service to a node.
pub fn how_to_move(state: &State, service: &str, name: &str, node: &str) -> String {
    let which = if state.volumes_named(name).nth(1).is_some() {
        format!("--service {service} ")
    } else {
        String::new()
    };
    match name.starts_with('/') {
        true => format!(
            "stop the service and copy the directory, then: weft volume bind {which}{name} {node}"
        ),
        false => format!("weft volume move {which}{name} {node}"),
    }
}

fn home_of(state: &State, service: &Service, slot: Slot, usage: &Use) -> Home {
    let name = &usage.name;
    match claims::resolve(state, service, slot, usage) {
        Place::Volume(volume) => {
            if let Some(moving) = state.move_from(volume).filter(|it| it.stage.excludes_tasks()) {
                let reason =
                    format!("volume {name} is moving to {}", node_name(state, moving.spec.target));
                return Home::Nowhere { reason, hint: String::new() };
            }
            let bound = || on_member(state, name, volume.node, &volume.hostname);
            forks::doubt(state, volume).map_or_else(bound, Home::from)
        }
        Place::Last(node) => on_member(state, name, node, &node.short()),
        Place::New if !usage.is_path() => of_new_volume(state, service, usage),
        Place::New | Place::Unbound => Home::Anywhere,
        Place::Undecided(obstacle) => obstacle.into(),
    }
}

/// A new volume takes over the files that a node has under its name.
fn of_new_volume(state: &State, service: &Service, usage: &Use) -> Home {
    let name = &usage.name;
    if let Some(node) = forks::unknown(state, name, 0).find(|node| allows(service, node)) {
        return forks::awaits(state, name, node).into();
    }
    let mut nodes = copies(state, name);
    nodes.retain(|id| {
        state.binding_on(name, *id).is_none()
            && (!state.is_bound(name) || state.node(*id).is_some_and(|node| allows(service, node)))
    });
    // A constraint is the user's choice among several copies.
    let allowed = |id: &&NodeId| state.node(**id).is_some_and(|node| allows(service, node));
    let chosen: Vec<_> = nodes.iter().filter(allowed).collect();
    match (&Vec::from_iter(&nodes)[..], &chosen[..]) {
        ([], _) => Home::Anywhere,
        ([node], _) | (_, [node]) => on_member(state, name, **node, &node.short()),
        // Neither a reader nor one of several replicas prefers any copy.
        _ if !usage.is_sole || !usage.writes => Home::Anywhere,
        _ => {
            let mut names: Vec<_> = nodes.iter().map(|node| node_name(state, *node)).collect();
            names.sort();
            Home::Nowhere {
                reason: format!("volume {name} has data on several nodes: {}", names.join(", ")),
                hint: format!("choose one: weft volume bind {name} NODE"),
            }
        }
    }
}

fn on_member(state: &State, volume: &str, node: NodeId, hostname: &str) -> Home {
    if state.node(node).is_some() {
        return Home::Node { node, volume: volume.to_owned() };
    }
    Home::Nowhere {
        reason: format!("{} is on {hostname}, which was removed from the cluster", title(volume)),
        hint: format!("let {hostname} join again; {}", without_node(volume)),
    }
}

/// Returns the ways on if the node of a volume does not return.
pub(crate) fn without_node(name: &str) -> String {
    let restore = match name.starts_with('/') {
        true => format!("with a copy on another node: weft volume bind {name} NODE"),
        false => format!("from a backup: weft volume restore {name} FILE --node NODE"),
    };
    format!("{restore}; to start without the data: weft volume forget {name}")
}

/// Returns whether the task of a slot writes a volume that is bound or will be, so that two tasks of
/// the slot must never run at once.
pub fn is_exclusive(state: &State, service: &Service, slot: Slot) -> bool {
    uses(state, service, &service.spec.container, slot).iter().any(|usage| {
        usage.writes
            && !usage.is_shared
            && match claims::resolve(state, service, slot, usage) {
                Place::Volume(_) | Place::Last(_) | Place::Undecided(_) => true,
                Place::New => !usage.is_path() && needs_binding(state, service, usage),
                Place::Unbound => false,
            }
    })
}
