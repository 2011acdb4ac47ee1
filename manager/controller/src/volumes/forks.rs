//! Reasons to doubt which copy of a volume counts. They arise when the managers have lost some of
//! their history, and only the user resolves them.

use std::collections::BTreeMap;

use weft_model::{
    Node, NodeId, State,
    object::{VolumeBinding, VolumeStage},
};

use super::{Obstacle, node_name, unbound_data};

/// A copy that tasks have written, and that neither counts nor was given up.
pub struct Fork {
    pub volume: String,
    pub node: NodeId,
    pub text: String,
    pub hint: String,
}

pub fn all(state: &State) -> Vec<Fork> {
    let mut marked = BTreeMap::<String, Vec<(u64, NodeId)>>::new();
    for node in state.nodes().filter(|node| !node.left) {
        for name in unbound_data(state, node) {
            let generation = node.description.volumes.generation(&name).filter(|it| *it > 0);
            marked.entry(name).or_default().extend(generation.map(|it| (it, node.id)));
        }
    }
    let mut forks = Vec::new();
    for (volume, mut copies) in marked {
        copies.sort();
        let latest = if state.is_bound(&volume) { None } else { copies.pop() };
        for copy in copies {
            let node = state.node(copy.1);
            let mut bound = state.volumes_named(&volume);
            let bound = bound.find(|it| node.is_some_and(|node| state.may_be_copy_of(it, node)));
            let Some(first) = bound.map(|it| (it.mark.generation, it.node)).or(latest) else {
                continue;
            };
            let verb = if bound.is_some() { "is bound to" } else { "is on" };
            let [one, other] = [first.1, copy.1].map(|node| node_name(state, node));
            let which =
                if copy.0 > first.0 { "a newer copy" } else { "a copy that was not given up" };
            let present =
                state.node(first.1).and_then(|it| it.description.volumes.generation(&volume));
            let hint = match copy.0 > first.0 || present.is_none() {
                true => choose(&volume, &other, &one),
                false => choose(&volume, &one, &other),
            };
            let text = format!("volume {volume} {verb} {one}, but {other} has {which}");
            forks.push(Fork { volume: volume.clone(), node: copy.1, text, hint });
        }
    }
    forks
}

fn choose(volume: &str, later: &str, earlier: &str) -> String {
    format!(
        "choose the copy that counts, which deletes none: weft volume bind {volume} {later}; or: \
         weft volume bind {volume} {earlier}"
    )
}

/// Returns the node with the latest copy, if that is later than the binding.
pub(crate) fn newer<'a>(state: &'a State, binding: &VolumeBinding) -> Option<&'a Node> {
    let (name, mark) = (&binding.name, binding.mark);
    let generation = |node: &Node| node.description.volumes.filled.get(name).copied();
    let own = state.node(binding.node).and_then(|node| generation(node)).max(Some(mark.generation));
    let later = state.nodes().map(|node| &**node).filter(|node| generation(node) > own);
    let counts =
        |node: &&Node| !state.is_forgotten(name, node.id) && state.may_be_copy_of(binding, node);
    later.filter(counts).max_by_key(|node| generation(node))
}

/// Returns the nodes that have not reported since a recovery, and may have a copy after this generation.
pub fn unknown<'a>(
    state: &'a State,
    name: &'a str,
    generation: u64,
) -> impl Iterator<Item = &'a Node> {
    state.nodes().map(|node| &**node).filter(move |node| {
        node.description.volumes.unknown_after >= Some(generation)
            && !node.left
            && !state.is_forgotten(name, node.id)
    })
}

pub(super) fn awaits(state: &State, name: &str, node: &Node) -> Obstacle {
    let host = &node.description.hostname;
    let known = state.binding(name).map(|it| it.node).filter(|it| *it != node.id);
    let or =
        match known.or_else(|| super::copies(state, name).into_iter().find(|it| *it != node.id)) {
            Some(known) => format!("weft volume bind {name} {}", node_name(state, known)),
            None => format!("weft volume forget {name}"),
        };
    Obstacle {
        reason: format!(
            "{host} has not reported since the cluster was recovered, and may have the latest copy of volume {name}"
        ),
        hint: format!(
            "start {host}; if it is lost: weft node rm --force {host}; to go on without it: {or}"
        ),
    }
}

/// Returns why no task may start on the copy that a binding names.
pub fn doubt(state: &State, binding: &VolumeBinding) -> Option<Obstacle> {
    let (name, bound, mark) = (&binding.name, &binding.hostname, binding.mark);
    // Directories have no stamps.
    if binding.is_path() {
        return None;
    }
    if let Some(node) = newer(state, binding) {
        let newer = &node.description.hostname;
        let reason = format!("volume {name} is bound to {bound}, but {newer} has a newer copy");
        return Some(Obstacle { reason, hint: choose(name, newer, bound) });
    }
    if let Some(node) = unknown(state, name, mark.generation).next() {
        return Some(awaits(state, name, node));
    }
    let own = &state.node(binding.node)?.description.volumes;
    let is_given_up = mark.stage != VolumeStage::Reserved
        && own.given_up.contains(name)
        && own.generation(name) >= Some(mark.generation);
    is_given_up.then(|| Obstacle {
        reason: format!("volume {name} is bound to {bound}, whose copy was given up later"),
        hint: format!("let the node with the later copy join; to use this one: weft volume bind {name} {bound}"),
    })
}
