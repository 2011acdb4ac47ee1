//! The nodes on which the task of a slot may run.

use weft_model::{NodeId, Service, State, object::Slot};

use super::member_path::rebooting_path;
use super::sharing::{follows, other_owner, unreachable_writer};
use super::{
    Obstacle, Use, copies, defined, forks, needs_binding, node_name, used_by_any_on, used_on, uses,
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
                        reason: format!("volume {one} is on {first}, but {volume} is on {second}"),
                        hint: format!(
                            "weft volume move {volume} {first}; or give up its data: weft volume \
                             forget {volume}"
                        ),
                    };
                }
            }
            (_, nowhere @ Home::Nowhere { .. }) => return nowhere,
            (_, node @ Home::Node { .. }) => found = node,
        }
    }
    if found == Home::Anywhere
        && let Some((node, path)) = rebooting_path(state, service, slot)
    {
        let name = &node.description.hostname;
        return Home::Nowhere {
            reason: format!("its data is in {path} on {name}, which reboots"),
            hint: format!("when it is back: weft node update --availability active {name}"),
        };
    }
    found
}

fn home_of(state: &State, service: &Service, slot: Slot, usage: &Use) -> Home {
    let name = &usage.name;
    if !usage.writes
        && let Some(writer) = unreachable_writer(state, service, name)
    {
        let (writer, own) = (&writer.spec.name, &service.spec.name);
        return Home::Nowhere {
            reason: format!(
                "volume {name} belongs to {writer}, and the constraints of {own} exclude its nodes"
            ),
            hint: format!("give {own} the constraints of {writer}, or none"),
        };
    }
    if let Some(binding) = state.binding(name).filter(|it| follows(state, service, it)) {
        if let Some(moving) = state.move_of(name).filter(|it| it.stage.excludes_tasks()) {
            let reason =
                format!("volume {name} is moving to {}", node_name(state, moving.spec.target));
            return Home::Nowhere { reason, hint: String::new() };
        }
        let bound = || on_member(state, name, binding.node, &binding.hostname);
        return forks::doubt(state, binding).map_or_else(bound, Home::from);
    }
    if !needs_binding(state, service, usage) {
        return Home::Anywhere;
    }
    if let Some(node) = forks::unknown(state, name).find(|node| allows(service, node)) {
        return forks::awaits(state, name, node).into();
    }
    let is_own = |node: &NodeId| other_owner(state, service, name, *node).is_none();
    let mut nodes = used_on(state, service, Some(slot), name);
    if nodes.is_empty() || !usage.is_sole {
        nodes = used_by_any_on(state, name).into_iter().filter(is_own).collect();
    }
    if nodes.is_empty() {
        nodes = copies(state, name).into_iter().filter(is_own).collect();
    }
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
        reason: format!("volume {volume} is on {hostname}, which was removed from the cluster"),
        hint: format!(
            "let {hostname} join again; from a backup: weft volume restore {volume} FILE --node \
                 NODE; to start without the data: weft volume forget {volume}"
        ),
    }
}

/// Returns whether the task of a slot writes a volume that is bound or will be, so that two tasks of
/// the slot must never run at once.
pub fn is_exclusive(state: &State, service: &Service, slot: Slot) -> bool {
    uses(state, service, &service.spec.container, slot).iter().any(|usage| {
        usage.writes
            && !usage.is_shared
            && (state.binding(&usage.name).is_some() || needs_binding(state, service, usage))
    })
}
