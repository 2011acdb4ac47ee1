//! Parent devices of macvlan and ipvlan networks, and their validation.

use super::Wanted;
use crate::dataplane::{Dataplane, Kind, MacvlanMode, Network, NetworkKey};
use crate::kernel::state::{Link, LinkKind, Object, Objects, put};
use crate::mtu;
use crate::names;

/// Returns the host device that a network's members are created on.
pub(super) fn name(key: NetworkKey, network: &Network) -> Option<String> {
    let given = match &network.kind {
        Kind::Macvlan(macvlan) => &macvlan.parent,
        Kind::Ipvlan(ipvlan) => &ipvlan.parent,
        Kind::Overlay(_) | Kind::Bridge(_) | Kind::Ovs(_) => return None,
    };
    let [own, _] = names::stub(key);
    Some(given.clone().unwrap_or(own))
}

/// Returns the 802.1Q sub-interface that is created if it is missing.
pub(super) fn subinterface(network: &Network) -> Option<String> {
    let name = match &network.kind {
        Kind::Macvlan(macvlan) => macvlan.parent.as_ref(),
        Kind::Ipvlan(ipvlan) => ipvlan.parent.as_ref(),
        Kind::Overlay(_) | Kind::Bridge(_) | Kind::Ovs(_) => None,
    };
    name.filter(|name| split_tag(name).is_some()).cloned()
}

/// Splits a name such as `eth0.10` into device and 802.1Q tag; tags are 1 to 4094 (IEEE 802.1Q,
/// 9.6).
fn split_tag(name: &str) -> Option<(&str, u16)> {
    let (device, tag) = name.rsplit_once('.')?;
    let tag = tag.parse().ok().filter(|tag| (1..=4094).contains(tag))?;
    (!device.is_empty()).then_some((device, tag))
}

pub(super) fn compile(
    host: &mut Objects,
    wanted: &mut Wanted,
    key: NetworkKey,
    network: &Network,
    dataplane: &Dataplane,
) {
    let Some(parent) = name(key, network) else { return };
    let members = dataplane.sandboxes.iter();
    let members = members.filter(|(_, sandbox)| sandbox.attachments.contains_key(&key));
    let members: Vec<&String> = members.map(|(member, _)| member).collect();

    // The device is removed with its last user.
    if members.is_empty() {
        return;
    }
    wanted.users.entry(parent.clone()).or_default().extend(members.into_iter().cloned());
    let link = |kind, mtu| Link::new(kind, names::alias(&network.id), mtu);
    let [first, second] = names::stub(key);
    if parent == first {
        for (name, peer) in [(&first, &second), (&second, &first)] {
            let mtu = network.mtu.unwrap_or(mtu::ETHERNET);
            put(host, Object::Link(name.clone(), link(LinkKind::Stub { peer: peer.clone() }, mtu)));
        }
    } else if let Some((device, tag)) = split_tag(&parent) {
        let vlan = link(LinkKind::Vlan { parent: device.to_owned(), tag }, mtu::OF_THE_PARENT);
        put(host, Object::Link(parent.clone(), vlan));
        wanted.if_missing.insert(parent);
    }
}

/// Returns the link kind of a member inside its sandbox.
pub(super) fn member(key: NetworkKey, network: &Network) -> Option<LinkKind> {
    let parent = name(key, network)?;
    match &network.kind {
        Kind::Macvlan(macvlan) => Some(LinkKind::Macvlan { parent, mode: macvlan.mode }),
        Kind::Ipvlan(ipvlan) => Some(LinkKind::Ipvlan { parent, mode: ipvlan.mode }),
        Kind::Overlay(_) | Kind::Bridge(_) | Kind::Ovs(_) => None,
    }
}

/// Returns whether members have their own MACs; a passthru member has its parent's.
pub(super) fn has_own_mac(network: &Network) -> bool {
    match &network.kind {
        Kind::Overlay(_) | Kind::Bridge(_) | Kind::Ovs(_) => true,
        Kind::Macvlan(macvlan) => macvlan.mode != MacvlanMode::Passthru,
        Kind::Ipvlan(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_with_vlan_tag_is_split() {
        assert_eq!(split_tag("eth0.10"), Some(("eth0", 10)));
        assert_eq!(split_tag("bond0.1.4094"), Some(("bond0.1", 4094)));
        for name in ["eth0", "eth0.0", "eth0.4095", ".5", "eth0.x"] {
            assert_eq!(split_tag(name), None, "{name}");
        }
    }
}
