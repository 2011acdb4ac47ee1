//! The device of a network in the host, by the kind of network.

use crate::dataplane::{Kind, Network, NetworkKey, Ovs};
use crate::names::{self, Mac};

/// Returns the bridge that has the ports of a network's sandboxes, if there is one.
pub(super) fn bridge(key: NetworkKey, network: &Network) -> Option<String> {
    match &network.kind {
        Kind::Overlay(_) => Some(names::bridge(key)),
        Kind::Bridge(bridge) => Some(bridge.device.clone()),
        Kind::Ovs(ovs) => Some(ovs.bridge.clone()),
        Kind::Macvlan(_) | Kind::Ipvlan(_) => None,
    }
}

/// Returns the host device, owned by others, that a network is built on.
pub(super) fn borrowed(network: &Network) -> Option<String> {
    match &network.kind {
        Kind::Bridge(bridge) if !bridge.owned => Some(bridge.device.clone()),
        Kind::Ovs(ovs) if !ovs.owned => Some(ovs.bridge.clone()),
        Kind::Bridge(_) | Kind::Overlay(_) | Kind::Macvlan(_) | Kind::Ipvlan(_) | Kind::Ovs(_) => {
            None
        }
    }
}

/// Returns whether packets from containers on an administrator's bridge are masqueraded.
pub(super) fn masquerades_members(network: &Network) -> bool {
    match &network.kind {
        Kind::Bridge(bridge) => !bridge.owned && bridge.masquerade && !network.internal,
        Kind::Overlay(_) | Kind::Macvlan(_) | Kind::Ipvlan(_) | Kind::Ovs(_) => false,
    }
}

/// Returns the Open vSwitch configuration of a network of that kind.
pub(super) fn switch(network: &Network) -> Option<&Ovs> {
    match &network.kind {
        Kind::Ovs(ovs) => Some(ovs),
        Kind::Overlay(_) | Kind::Bridge(_) | Kind::Macvlan(_) | Kind::Ipvlan(_) => None,
    }
}

/// Returns the MAC of a network's bridge. It is the same on every node, so that a container keeps
/// its neighbour entry when it moves.
pub(super) fn gateway_mac(network: &Network) -> Mac {
    names::mac_for(network.subnets.iter().map(|subnet| subnet.gateway))
}
