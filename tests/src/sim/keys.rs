//! Checks that no packet between two nodes is lost because of a key rotation: the keys and
//! addresses that the sender uses must be known to the receiver.
//!
//! Only pairs of nodes that know each other are checked. Both must have members of one encrypted
//! network, and must know them from all assignments that may be in effect.

use std::collections::BTreeSet;

use weft_model::{NodeId, Rotation, State};
use weft_overlay::wireguard::Config;

use super::{
    host::Host,
    ids::{HostId, host_name},
    tracker::share_network,
};

/// Returns the packets that would be lost between nodes that know each other, and the number of
/// checked paths.
pub(super) fn lost_packets(hosts: &[Host]) -> (Vec<String>, u64) {
    let known: Vec<_> = hosts
        .iter()
        .filter_map(|host| {
            let common = host.site.tracker.common();
            let config = host.site.machine.lock().kernel.engine.config.without_private_keys();
            // An engine without a key sends nothing: the machine has lost power.
            (!config.identities.is_empty()).then(|| (host.id(), common, config))
        })
        .collect();
    let (mut found, mut paths) = (Vec::new(), 0);
    for (from, sender, sends) in &known {
        for (to, receiver, takes) in &known {
            if from == to || !share_network(sender, receiver) {
                continue;
            }
            paths += 1;
            if let Some(why) = rejection(sends, takes) {
                found.push(format!("{} sends to {}: {why}", host_name(*from), host_name(*to)));
            }
        }
    }
    (found, paths)
}

/// Returns pairs of machines that share an encrypted network, with the node ID of the first.
pub(super) fn encrypted_pairs(hosts: &[Host]) -> Vec<(HostId, HostId, NodeId)> {
    let known: Vec<_> = hosts.iter().map(|host| (host.id(), host.site.tracker.common())).collect();
    let mut found = Vec::new();
    for (one, facts) in &known {
        let others =
            known.iter().filter(|(other, theirs)| one != other && share_network(facts, theirs));
        found.extend(others.filter_map(|(other, _)| Some((*one, *other, facts.node?))));
    }
    found
}

/// Returns why the receiver would reject a packet of the sender. Nodes are identified by their
/// addresses in the tunnel, which are derived from their numbers.
fn rejection(sends: &Config, takes: &Config) -> Option<String> {
    let (from, own) = (sends.identities.first()?, &takes.identities);
    let is_own = |address| own.iter().any(|identity| identity.address == address);
    let to = sends.nodes.values().find(|node| node.identities.iter().any(|id| is_own(id.address)));
    let Some(to) = to.and_then(|node| node.identities.first()) else {
        return Some("no node with this address".to_owned());
    };
    let at = |identity: &&weft_overlay::wireguard::Identity| identity.address == to.address;
    // An engine shows its own public key in place of the private one.
    if own.iter().find(at).is_none_or(|identity| identity.private_key != to.public_key) {
        return Some(format!("the receiver does not have the destination key at {}", to.address));
    }
    let mut keys = takes.nodes.values().flat_map(|node| &node.identities);
    let known = keys.any(|key| key.public_key == from.private_key && key.address == from.address);
    (!known).then(|| format!("the receiver does not know the source key at {}", from.address))
}

/// Returns the nodes without a key and those whose key rotation has not finished.
pub(super) fn unfinished_rotations(state: &State) -> Vec<String> {
    let unsettled = state.nodes().filter_map(|node| match &node.tunnel {
        None => Some(format!("{} has no key", node.description.hostname)),
        Some(tunnel) if tunnel.rotation != Rotation::Idle => Some(format!(
            "{} has an unfinished key rotation: {:?}",
            node.description.hostname, tunnel.rotation
        )),
        Some(_) => None,
    });
    unsettled.collect()
}

/// Returns the hosts whose engine has a key that no member has.
pub(super) fn stale_keys(hosts: &[Host], state: &State) -> Vec<String> {
    let tunnels = state.nodes().filter_map(|node| node.tunnel.as_ref());
    let known: BTreeSet<[u8; 32]> =
        tunnels.flat_map(|tunnel| tunnel.keys()).map(|key| key.public.0).collect();
    let mut found = Vec::new();
    for host in hosts {
        let config = host.site.machine.lock().kernel.engine.config.clone();
        for identity in config.nodes.values().flat_map(|node| &node.identities) {
            if !known.contains(&identity.public_key.0) {
                found.push(format!("{} has a key of no member", host_name(host.id())));
            }
        }
    }
    found
}
