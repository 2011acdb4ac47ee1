//! MTU of containers and tunnels.

use std::net::IpAddr;

/// Overhead of VXLAN over IPv4: IPv4 (20) + UDP (8) + VXLAN (8) + inner Ethernet (14). The
/// underlay's MTU does not include the outer Ethernet header.
pub const OVERHEAD_V4: u32 = 50;
/// Overhead of VXLAN over IPv6, whose header has 40 bytes.
pub const OVERHEAD_V6: u32 = 70;
/// Overhead of WireGuard over IPv4: IPv4 (20) + UDP (8) + header (16) + authentication tag (16). It
/// pads to a multiple of 16, but never beyond its own MTU.
pub const WIREGUARD_V4: u32 = 60;
/// Overhead of WireGuard over IPv6, whose header has 40 bytes.
pub const WIREGUARD_V6: u32 = 80;
/// MTU of Ethernet: the default if nothing else is known, and the MTU of a network that stays on
/// one node.
pub const ETHERNET: u32 = 1500;
/// Stands for the MTU of the device that an interface is created on.
pub const OF_THE_PARENT: u32 = 0;
/// Smallest MTU that IPv6 allows (RFC 8200, section 5).
pub const MINIMUM: u32 = 1280;
/// Size of packets that every host of IPv4 accepts (RFC 791, section 3.1).
const MINIMUM_V4: u32 = 576;
/// The kernel's WireGuard pads a packet to a multiple of this.
pub const PADDING: u32 = 16;

/// The limits that a network sets for its own MTU.
#[derive(Clone, Copy, Debug, Default)]
pub struct Demand {
    /// The network's option.
    pub most: Option<u32>,
    pub has_ipv6: bool,
}

impl Demand {
    /// Returns the MTU if encapsulation leaves `room`. A larger one causes fragments outside.
    fn fit(self, room: u32) -> u32 {
        let limit = room.max(if self.has_ipv6 { MINIMUM } else { MINIMUM_V4 });
        self.most.map_or(limit, |most| most.min(limit))
    }
}

/// Returns the MTU inside a network, in bytes: what encapsulation leaves of the underlay device's,
/// within the network's limits. `vtep` is `None` on a node without a cluster.
pub fn inner(device: Option<u32>, vtep: Option<IpAddr>, demand: Demand) -> u32 {
    let overhead = match vtep {
        None => 0,
        Some(IpAddr::V4(_)) => OVERHEAD_V4,
        Some(IpAddr::V6(_)) => OVERHEAD_V6,
    };
    demand.fit(device.unwrap_or(ETHERNET).saturating_sub(overhead))
}

/// Returns the overhead of WireGuard between endpoints of the family of `vtep`.
pub fn wireguard(vtep: IpAddr) -> u32 {
    if vtep.is_ipv4() { WIREGUARD_V4 } else { WIREGUARD_V6 }
}

/// Returns the MTU of the encrypted link itself, in bytes.
pub fn tunnel(device: Option<u32>, vtep: Option<IpAddr>) -> u32 {
    // Packets of the smallest MTU of IPv6 are not fragmented inside the tunnel, but outside.
    room_in_tunnel(device, vtep).max(MINIMUM + OVERHEAD_V4)
}

fn room_in_tunnel(device: Option<u32>, vtep: Option<IpAddr>) -> u32 {
    device.unwrap_or(ETHERNET).saturating_sub(vtep.map_or(WIREGUARD_V4, wireguard))
}

/// Returns the MTU inside an encrypted network, in bytes; see [`inner`]. Inside the tunnel VXLAN
/// uses IPv4.
pub fn encrypted(device: Option<u32>, vtep: Option<IpAddr>, demand: Demand) -> u32 {
    let room = room_in_tunnel(device, vtep);
    // Padding ends at the tunnel's MTU, so it needs room only if that is too large.
    let padding = if room < tunnel(device, vtep) { room % PADDING } else { 0 };
    demand.fit((room - padding).saturating_sub(OVERHEAD_V4))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dual(most: Option<u32>) -> Demand {
        Demand { most, has_ipv6: true }
    }

    #[test]
    fn network_without_ipv6_fits_a_narrow_device() {
        let v4 = Some("192.0.2.1".parse().unwrap());
        assert_eq!(inner(Some(1280), v4, Demand::default()), 1230);
        assert_eq!(inner(Some(100), v4, Demand::default()), 576);
        assert_eq!(encrypted(Some(1280), v4, Demand::default()), 1166);
        assert_eq!(encrypted(Some(1492), v4, Demand::default()), 1382);
    }

    #[test]
    fn encapsulation_is_subtracted() {
        let v4 = Some("192.0.2.1".parse().unwrap());
        let v6 = Some("2001:db8::1".parse().unwrap());
        assert_eq!(inner(Some(1500), v4, dual(None)), 1450);
        assert_eq!(inner(Some(9000), v6, dual(None)), 8930);
        assert_eq!(inner(Some(1500), v4, dual(Some(1400))), 1400);
        assert_eq!(inner(Some(1500), v4, dual(Some(9000))), 1450);
        assert_eq!(inner(None, None, dual(None)), 1500);
        assert_eq!(inner(Some(1300), v4, dual(None)), 1280);
    }

    #[test]
    fn encryption_is_subtracted_too() {
        let v4 = Some("192.0.2.1".parse().unwrap());
        let v6 = Some("2001:db8::1".parse().unwrap());
        // Underlay MTU, endpoint, the network's own option, MTU of a container.
        let table = [
            (Some(1500), v4, None, 1390),
            (Some(1500), v6, None, 1370),
            (Some(1500), v4, Some(1300), 1300),
            (Some(1500), v4, Some(1450), 1390),
            (Some(1500), v6, Some(1390), 1370),
            (Some(1492), v4, None, 1382),
            (Some(9000), v4, None, 8890),
            (Some(9000), v6, None, 8870),
            (Some(9000), v6, Some(1500), 1500),
            (Some(1390), v4, None, 1280),
            (Some(1280), v6, None, 1280),
            (None, v4, None, 1390),
        ];
        for (device, vtep, option, expected) in table {
            let found = encrypted(device, vtep, dual(option));
            assert_eq!(found, expected, "{device:?} {vtep:?} {option:?}");
        }
        // Header, tag and outer headers fill the underlay's MTU exactly.
        assert_eq!(tunnel(Some(1500), v4) + 16 + 16 + 8 + 20, 1500);
        assert_eq!(tunnel(Some(1500), v6) + 16 + 16 + 8 + 40, 1500);
    }
}
