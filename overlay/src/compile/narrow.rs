//! MSS limits for the members of an overlay behind a path that is too narrow for its MTU.

use super::{Facts, network_mtu};
use crate::dataplane::{Dataplane, Network, NetworkKey, Overlay};
use crate::kernel::state::{Element, Field, Object, Objects, Set, put};
use crate::mtu;

/// The MSS of each step, from step 1; also in `bridge.nft`. The first fits an encrypted network on
/// an IPv6 path of 1280 bytes.
const MSS_STEPS: [u32; 7] = [1090, 1170, 1230, 1290, 1330, 1390, 7810];
/// IPv6 (40) and TCP (20).
const HEADERS: u32 = 60;

pub(super) fn compile(
    host: &mut Objects,
    key: NetworkKey,
    network: &Network,
    dataplane: &Dataplane,
    facts: Facts,
) {
    let Some(overlay) = network.kind.overlay() else { return };
    let inner = network_mtu(dataplane, key, facts);
    for (mac, node) in dataplane.remote_members(overlay) {
        let Some(path) = dataplane.path_mtus.get(&node) else { continue };
        let overhead = match (overlay, node.is_ipv4()) {
            (Overlay::Plain(_), true) => mtu::OVERHEAD_V4,
            (Overlay::Plain(_), false) => mtu::OVERHEAD_V6,
            (Overlay::Encrypted(_), true) => mtu::OVERHEAD_V4 + mtu::WIREGUARD_V4,
            (Overlay::Encrypted(_), false) => mtu::OVERHEAD_V4 + mtu::WIREGUARD_V6,
        };
        if inner + overhead > *path {
            let fitting = MSS_STEPS.iter().filter(|mss| *mss + HEADERS + overhead <= *path);
            let value = vec![Field::Number(fitting.count().max(1) as u32)];
            put(
                host,
                Object::Element(Element { set: Set::Narrow, key: vec![Field::Mac(mac)], value }),
            );
        }
    }
}
