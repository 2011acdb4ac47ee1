//! Names, numbers and marks that identify our objects in the kernel.
//!
//! Interface names have at most 15 characters, so they are derived from the VNI or from a hash,
//! never from a user's text. A restarted process derives the same names, and so adopts existing
//! objects.

use std::hash::Hasher;
use std::net::{IpAddr, Ipv4Addr};

use siphasher::sip::SipHasher13;

use crate::dataplane::NetworkKey;
pub use crate::mac::Mac;

/// Protocol number (`/etc/iproute2/rt_protos`) of all routes and rules that we add. 219 is in the
/// range that the kernel leaves to user space, and in no published list.
pub const PROTOCOL: u8 = 219;

/// Routing table with a `prohibit` route for every subnet of ours, which packets from our bridges
/// are looked up in first. "WEFT" on a telephone keypad, unlike the numbers that people choose.
pub const ISOLATION_TABLE: u32 = 9338;

/// Priority of the rules that look up [`ISOLATION_TABLE`]; before `main` (32766) and usual manual
/// rules.
pub const ISOLATION_PRIORITY: u32 = 933;

/// Priority of the rules that deny internal networks external access; after isolation, before
/// `main`.
pub const INTERNAL_PRIORITY: u32 = 934;

/// Mark of packets that our own forward chain has accepted. Administrators' rules may test bit 12
/// (0x1000) alone.
pub const PASSED_MARK: u32 = 0x5600_1000;

/// Mark and mask of the packets of a published port, which bypass isolation. Every single bit has a
/// meaning for some other program, so our marks are values of the highest byte.
pub const PUBLISHED_MARK: (u32, u32) = (0x5600_0000, 0xfe00_0000);

/// Mark and mask of the packets for members of overlays, and of the connections that these have
/// opened. It matches [`PUBLISHED_MARK`] too.
pub const OVERLAY_MARK: (u32, u32) = (0x5700_0000, 0xff00_0000);

/// Routing table with the IPv4 subnets of overlays.
pub const OVERLAY_TABLE: u32 = 9339;

/// Usual priority of the rule that looks up packets with [`OVERLAY_MARK`] in [`OVERLAY_TABLE`].
pub const OVERLAY_PRIORITY: u32 = 931;

/// Priority of the first of three rules for packets without any other route; after `default`.
pub const LAST_RESORT_PRIORITY: u32 = 32768;

/// Address of the bridges of overlays; also in `host.nft`. On a device without an address, even the
/// loose `rp_filter` drops packets from sources that are routed elsewhere.
pub const OVERLAY_BRIDGE_ADDRESS: Ipv4Addr = Ipv4Addr::new(169, 254, 93, 38);

/// Priority of the rule that lets packets with [`PUBLISHED_MARK`] bypass isolation.
pub const PUBLISHED_PRIORITY: u32 = 932;

/// Priority of the rule, of no effect, at which they continue.
pub const REJOIN_PRIORITY: u32 = 935;

/// The routing table that `ip route` shows.
pub const MAIN_TABLE: u32 = 254;

/// Highest byte of the marks and routing tables that return replies to another node, inside a
/// sandbox; also in `sandbox.nft`. The other bytes are those of the node's ingress address.
pub const ENTRY_MARK: u32 = 0x5700_0000;

/// Priority of the rules that look up these tables.
pub const ENTRY_PRIORITY: u32 = 931;

/// Prefix of all our aliases, followed by the network's ID.
pub const ALIAS_PREFIX: &str = "weft:";

/// Prefix of the aliases of point-to-point links, followed by the key of the link, not the ID of a
/// network.
const POINT_TO_POINT_PREFIX: &str = "weft:cable ";

/// Link group of all our links. The request that creates a link sets its group, and its alias is
/// set only afterwards: the group identifies our links if the process was killed in between.
pub const LINK_GROUP: u32 = 9338;

/// Number of slots in the VIP map. A change of backends changes slots, never a rule.
pub const SLOTS: u32 = 64;

/// Standard port of DNS. Inside a sandbox, queries are sent to 127.0.0.11 (`sandbox.nft`) and this
/// port.
pub const DNS_PORT: u16 = 53;

/// UDP port of VXLAN inside the tunnel (IANA, "vxlan"), the same for both engines on all nodes.
pub const VXLAN_PORT: u16 = 4789;

/// Prefix of the names of WireGuard devices; also in `tunnel.nft`.
const WIREGUARD_PREFIX: &str = "weft-wg";

/// ID in the alias of WireGuard devices, in place of a network's.
pub const TUNNEL_ID: &str = "tunnel";

/// Mount point of the tunnel's network namespace, in the run directory.
pub const TUNNEL_FILE: &str = "tunnel";

/// Returns the MAC for a set of addresses: 02:42 and the first IPv4 address, or, with IPv6 only, a
/// locally administered hash of the first one. It is derived, so that a static FDB entry is always
/// right.
pub fn mac_for(addresses: impl IntoIterator<Item = IpAddr>) -> Mac {
    let mut first6 = None;
    for address in addresses {
        match address {
            IpAddr::V4(v4) => {
                let [a, b, c, d] = v4.octets();
                return Mac([0x02, 0x42, a, b, c, d]);
            }
            IpAddr::V6(v6) => first6 = first6.or(Some(v6)),
        }
    }
    let hash = first6.map_or(0, |v6| stable_hash(&v6.octets())).to_be_bytes();
    // 0x06: locally administered and unicast, and never equal to a MAC made from IPv4.
    Mac([0x06, hash[0], hash[1], hash[2], hash[3], hash[4]])
}

pub fn bridge(network: NetworkKey) -> String {
    match network {
        NetworkKey::Vni(_) => format!("wb{network}"),
        NetworkKey::Local(_) => format!("br-{network}"),
    }
}

/// Returns the name of the VXLAN or TAP device of a network.
pub fn vxlan(vni: u32) -> String {
    format!("wx{vni:06x}")
}

/// Returns the name of the WireGuard device of one of our keys, in the tunnel's namespace. The
/// addresses of successive keys differ in their last bit. The name is an unusual one, because some
/// kernels (6.1 is one) refuse a name that exists in the host.
pub fn wireguard(address: Ipv4Addr) -> String {
    format!("{WIREGUARD_PREFIX}{}", address.octets()[3] & 1)
}

/// Returns the name of the host's end of a sandbox's port.
pub fn veth(sandbox: &str, network: NetworkKey) -> String {
    let mut text = sandbox.as_bytes().to_vec();
    text.push(0);
    match network {
        NetworkKey::Vni(vni) => text.extend(vni.to_be_bytes()),
        NetworkKey::Local(id) => text.extend(id),
    }
    // 13 characters after the prefix: 52 bits, so that 10,000 ports collide with probability 1e-8.
    format!("wv{:013x}", stable_hash(&text) >> 12)
}

/// Returns the names of both ends of a device without an uplink. The members of a network are
/// created on it if the network has no parent.
pub fn stub(network: NetworkKey) -> [String; 2] {
    let hash = stable_hash(network.to_string().as_bytes()) >> 12;
    [format!("wp{hash:013x}"), format!("wq{hash:013x}")]
}

/// Returns whether a name is one of [`stub`].
pub fn is_stub(name: &str) -> bool {
    is_derived(name) && (name.starts_with("wp") || name.starts_with("wq"))
}

/// Returns whether [`veth`] can return this name.
pub fn is_veth(name: &str) -> bool {
    is_derived(name) && name.starts_with("wv")
}

/// Returns the temporary name of an interface of a sandbox, until it gets its own.
pub fn temporary_ifname(sandbox: &str, ifname: &str) -> String {
    let hash = stable_hash(format!("{sandbox}\0{ifname}").as_bytes()) >> 12;
    format!("wn{hash:013x}")
}

/// Returns the alias of both ends of a point-to-point link.
pub fn point_to_point_alias(key: &str) -> String {
    format!("{POINT_TO_POINT_PREFIX}{key}")
}

/// Returns whether an alias is one of [`point_to_point_alias`].
pub fn is_point_to_point(alias: &str) -> bool {
    alias.starts_with(POINT_TO_POINT_PREFIX)
}

/// Returns whether a name has the form of a derived one.
pub fn is_derived(name: &str) -> bool {
    let hex = |rest: &str, len: usize| {
        rest.len() == len && rest.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
    };
    match name.split_at_checked(2) {
        Some(("wb" | "wx", rest)) => hex(rest, 6),
        Some(("wv" | "wp" | "wq", rest)) => hex(rest, 13),
        Some(_) | None => false,
    }
}

/// Returns the alias of a link that belongs to a network.
pub fn alias(network: &str) -> String {
    format!("{ALIAS_PREFIX}{network}")
}

/// Returns a hash that is the same in every build and on every machine.
pub(crate) fn stable_hash(bytes: &[u8]) -> u64 {
    let mut hasher = SipHasher13::new();
    hasher.write(bytes);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_fit_and_are_recognised() {
        let (cluster, local) = (NetworkKey::Vni(0xff_ffff), NetworkKey::Local([0xab; 6]));
        for name in [bridge(cluster), vxlan(65536), veth("task-1", cluster)] {
            assert!(name.len() <= 15, "{name}");
            assert!(is_derived(&name), "{name}");
        }
        for name in ["wb0", "wlan0", "wbzzzzzz", "eth0", "w", "wé"] {
            assert!(!is_derived(name), "{name}");
        }
        assert_ne!(veth("a", NetworkKey::Vni(1)), veth("a", NetworkKey::Vni(2)));
        assert_ne!(veth("a", cluster), veth("a", local));
        assert_eq!(bridge(local), "br-abababababab");
    }

    #[test]
    fn mac_comes_from_ipv4_or_a_hash() {
        let v6: IpAddr = "fd00::5".parse().unwrap();
        assert_eq!(mac_for([v6, "10.1.0.2".parse().unwrap()]).to_string(), "02:42:0a:01:00:02");
        let hashed = mac_for([v6]);
        assert_eq!(hashed.0[0], 6);
        assert_ne!(hashed, mac_for(["fd00::6".parse().unwrap()]));
    }
}
