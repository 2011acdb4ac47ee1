//! Configuration of the userspace WireGuard engine while the desired state is incomplete.

use weft_wireguard::{Config, Node};

use super::Completeness;
use crate::kernel::state::Object;

/// Merges the existing configuration into an incomplete one, because the engine always replaces its
/// whole configuration. `None` for all other objects.
pub(super) fn merged(
    object: &Object,
    old: Option<&Object>,
    completeness: Completeness,
) -> Option<Object> {
    match (object, old, completeness) {
        (Object::Wire(desired), Some(Object::Wire(old)), Completeness::Partial) => {
            Some(Object::Wire(union(desired, old)))
        }
        _ => None,
    }
}

/// Returns everything that is desired or exists.
fn union(desired: &Config, old: &Config) -> Config {
    // The engine does not report its own private keys.
    let mut all = desired.clone();
    for (number, node) in &old.nodes {
        match all.nodes.get_mut(number) {
            Some(there) => keep_keys(there, node),
            None => drop(all.nodes.insert(*number, node.clone())),
        }
    }
    for (vni, network) in &old.networks {
        let there = all.networks.entry(*vni).or_insert_with(|| network.clone());
        for (mac, member) in &network.members {
            there.members.entry(*mac).or_insert_with(|| member.clone());
        }
    }
    if let (Some(paths), Some(old)) = (&mut all.paths, &old.paths) {
        for (number, peer) in &old.peers {
            paths.peers.entry(*number).or_insert_with(|| peer.clone());
        }
    }
    all
}

fn keep_keys(node: &mut Node, old: &Node) {
    for key in &old.identities {
        if node.identities.iter().all(|there| there.address != key.address) {
            node.identities.push(key.clone());
        }
    }
}
