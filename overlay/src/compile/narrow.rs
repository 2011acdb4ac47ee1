//! MSS limits for the members of an overlay behind a path that is too narrow for its MTU.

use std::net::IpAddr;

use super::{Facts, entry, network_mtu};
use crate::dataplane::{Dataplane, Network, NetworkKey, Overlay};
use crate::kernel::state::{Field, Objects, Set, put};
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
        if let Some(step) = step(overlay, node, inner, *path) {
            put(host, entry(Set::Narrow, vec![Field::Mac(mac)], vec![Field::Number(step)]));
        }
    }
}

/// Returns the step for the path to a node; `None` if packets of the `inner` MTU pass.
fn step(overlay: &Overlay, node: IpAddr, inner: u32, path: u32) -> Option<u32> {
    let (vxlan, wireguard, padding) = match overlay {
        Overlay::Plain(_) if node.is_ipv4() => (mtu::OVERHEAD_V4, 0, 1),
        Overlay::Plain(_) => (mtu::OVERHEAD_V6, 0, 1),
        Overlay::Encrypted(_) => (mtu::OVERHEAD_V4, mtu::wireguard(node), mtu::PADDING),
    };
    let fits = |mss: &&u32| (*mss + HEADERS + vxlan).next_multiple_of(padding) + wireguard <= path;
    (inner + vxlan + wireguard > path).then(|| MSS_STEPS.iter().filter(fits).count().max(1) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_fit_the_path_with_the_padding_of_wireguard() {
        let (plain, encrypted) = (Overlay::default(), Overlay::Encrypted(Default::default()));
        for (overlay, node, inner, path, mss) in [
            (&plain, "192.0.2.1", 1450, 1500, None),
            (&plain, "192.0.2.1", 1450, 1400, Some(1290)),
            (&encrypted, "192.0.2.1", 1390, 1500, None),
            (&encrypted, "192.0.2.1", 8890, 1500, Some(1330)),
            (&encrypted, "192.0.2.1", 1390, 1400, Some(1170)),
            (&encrypted, "2001:db8::1", 1370, 1280, Some(1090)),
        ] {
            let step = step(overlay, node.parse().unwrap(), inner, path);
            assert_eq!(step.map(|step| MSS_STEPS[step as usize - 1]), mss, "{overlay:?} {path}");
        }
    }
}
