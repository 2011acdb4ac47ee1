//! The forwarding table of the fast path: a copy of what the bridges of overlays do with the
//! segments of established TCP connections.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::dataplane::{Dataplane, NetworkKey};
use crate::names::{self, Mac};

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Forwarding {
    /// All bridge ports that take part, by name.
    pub senders: BTreeMap<String, Sender>,
    /// Name of the port that leads to a MAC on the network with a VNI.
    pub destinations: BTreeMap<(u32, Mac), String>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Sender {
    pub vni: u32,
    /// Source addresses that the port of a sandbox may use. `None` for the port to the other nodes,
    /// which have checked their own.
    pub source: Option<(Mac, Vec<IpAddr>)>,
}

/// Computes the table. Ingress networks are left to the bridge, which filters all their frames, and
/// so are the `troubled` sandboxes, whose ports may be someone else's.
pub fn forwarding(dataplane: &Dataplane, troubled: &BTreeSet<String>) -> Forwarding {
    let mut table = Forwarding::default();
    let sandboxes = dataplane
        .sandboxes
        .iter()
        .filter(|(key, _)| dataplane.fast_path && !troubled.contains(*key));
    for (key, sandbox) in sandboxes {
        for (on, port) in &sandbox.attachments {
            let overlay = dataplane.networks.get(on).and_then(|network| network.kind.overlay());
            let overlay = overlay.filter(|_| !dataplane.ingress.networks.contains_key(on));
            let (&NetworkKey::Vni(vni), Some(overlay)) = (on, overlay) else { continue };
            let (veth, tunnel) = (names::veth(key, *on), names::vxlan(vni));
            table.destinations.insert((vni, port.mac), veth.clone());
            let addresses = port.addresses.iter().map(|net| net.addr()).collect();
            table.senders.insert(veth, Sender { vni, source: Some((port.mac, addresses)) });
            if table.senders.insert(tunnel.clone(), Sender { vni, source: None }).is_none() {
                for (mac, _) in dataplane.remote_members(overlay) {
                    table.destinations.entry((vni, mac)).or_insert_with(|| tunnel.clone());
                }
            }
        }
    }
    table
}
