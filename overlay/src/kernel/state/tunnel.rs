//! Objects of encrypted networks: the tunnel's namespace, keys and peers of WireGuard devices, and
//! the configuration of the userspace engine.

use std::{fmt, net::SocketAddr};

use ipnet::IpNet;
use netlink_packet_wireguard::{
    WireguardAddressFamily, WireguardAllowedIp, WireguardAllowedIpAttr, WireguardAttribute,
    WireguardPeer, WireguardPeerAttribute as PeerAttribute, WireguardPeerFlags,
};
use weft_wireguard::Config;

use super::{Backend, Key, Object, ObjectKind, Objects, Update, Verb, put};
use crate::kernel::codec::get_u16;
use crate::kernel::uapi::{WGDEVICE_A_LISTEN_PORT, WGDEVICE_A_PRIVATE_KEY};
use crate::kernel::wireguard::{self, Device, SeenPeer};

/// [`Object::Namespace`], which has no fields.
impl ObjectKind<'_> for () {
    const NAME: &'static str = "namespace";
    const BACKEND: Backend = Backend::Tunnel;

    fn key(self) -> Key {
        Key::Namespace
    }

    fn print(self, verb: &Verb, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ip netns {} the tunnel", verb.either("add", "del"))
    }
}

/// Private key and port of a WireGuard device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Secret {
    pub link: String,
    pub key: weft_wireguard::Key,
    /// UDP port that it listens on, in the host's namespace.
    pub port: u16,
}

impl<'a> ObjectKind<'a> for &'a Secret {
    const NAME: &'static str = "wireguard";
    const BACKEND: Backend = Backend::Tunnel;

    fn key(self) -> Key {
        Key::Secret(self.link.clone())
    }

    fn print(self, _: &Verb, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "wg set {} private-key ... listen-port {}", self.link, self.port)
    }

    fn links(self) -> Vec<&'a str> {
        vec![&self.link]
    }

    fn is_satisfied_by(self, seen: Self) -> bool {
        (&self.link, clamped(&self.key), self.port) == (&seen.link, clamped(&seen.key), seen.port)
    }

    /// A key is removed with its link.
    fn needs_removal(self, _: &Objects) -> bool {
        false
    }

    fn device_changes(self, verb: &Verb) -> Option<Vec<WireguardAttribute>> {
        let key = WireguardAttribute::PrivateKey(self.key.0);
        verb.either(Some(vec![key, WireguardAttribute::ListenPort(self.port)]), None)
    }

    fn observe_device(link: &str, device: &Device, objects: &mut Objects) {
        let port = device.attribute(WGDEVICE_A_LISTEN_PORT).and_then(|value| get_u16(value, 0));
        if let Some(key) = device.attribute(WGDEVICE_A_PRIVATE_KEY).and_then(wireguard::key) {
            let secret = Secret { link: link.to_owned(), key, port: port.unwrap_or(0) };
            put(objects, Object::Secret(secret));
        }
    }
}

/// Returns a private key as it is used: some bits are fixed (RFC 7748, section 5), and the kernel
/// sets them.
fn clamped(key: &weft_wireguard::Key) -> [u8; 32] {
    let mut bytes = key.0;
    bytes[0] &= 248;
    bytes[31] = bytes[31] & 127 | 64;
    bytes
}

/// A peer of a WireGuard device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub link: String,
    pub key: weft_wireguard::Key,
    /// Allowed IPs: the one tunnel address that it sends from and receives at.
    pub allowed: Vec<IpNet>,
    /// Destination of packets to the peer. `None` in an observation: the peer has a session, and
    /// the endpoint that was set before is not known. `None` in an operation: the endpoint does not
    /// change.
    pub endpoint: Option<SocketAddr>,
    /// Seconds between packets that keep a NAT mapping alive; 0 for none.
    pub keepalive: u16,
}

impl<'a> ObjectKind<'a> for &'a Peer {
    const NAME: &'static str = "wireguard";
    const BACKEND: Backend = Backend::Tunnel;

    fn key(self) -> Key {
        Key::Peer(self.link.clone(), self.key)
    }

    /// Leaves out the key: the tunnel address identifies the peer.
    fn print(self, verb: &Verb, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "wg set {} peer ...", self.link)?;
        for net in &self.allowed {
            write!(f, " allowed-ips {net}")?;
        }
        if *verb == Verb::Remove {
            return write!(f, " remove");
        }
        self.endpoint.map_or(Ok(()), |endpoint| write!(f, " endpoint {endpoint}"))?;
        write!(f, " persistent-keepalive {}", self.keepalive)
    }

    fn links(self) -> Vec<&'a str> {
        vec![&self.link]
    }

    fn is_satisfied_by(self, observed: Self) -> bool {
        let assumed = self.endpoint.filter(|_| !is_detour(self.endpoint));
        Peer { endpoint: observed.endpoint.or(assumed), ..observed.clone() } == *self
    }

    /// The endpoint is set only if another one was set before, or if it is a detour.
    fn update(self, old: Self) -> Update {
        let moved =
            (old.endpoint.is_some() || is_detour(self.endpoint)) && old.endpoint != self.endpoint;
        let endpoint = self.endpoint.filter(|_| moved);
        Update::ChangeWith(Object::Peer(Peer { endpoint, ..self.clone() }))
    }

    fn device_changes(self, verb: &Verb) -> Option<Vec<WireguardAttribute>> {
        let flags =
            verb.either(WireguardPeerFlags::ReplaceAllowedIps, WireguardPeerFlags::RemoveMe);
        let mut peer = vec![PeerAttribute::PublicKey(self.key.0), PeerAttribute::Flags(flags)];
        if *verb != Verb::Remove {
            peer.extend(self.endpoint.map(PeerAttribute::Endpoint));
            peer.push(PeerAttribute::PersistentKeepalive(self.keepalive));
            peer.push(PeerAttribute::AllowedIps(self.allowed.iter().map(allowed_ip).collect()));
        }
        Some(vec![WireguardAttribute::Peers(vec![WireguardPeer(peer)])])
    }

    fn observe_device(link: &str, device: &Device, objects: &mut Objects) {
        for SeenPeer { key, allowed, endpoint, keepalive, .. } in device.peers.iter().cloned() {
            let peer = Peer { link: link.to_owned(), key, allowed, endpoint, keepalive };
            put(objects, Object::Peer(peer));
        }
    }
}

/// Returns whether an endpoint leads to `weft wire`, which finds the path. A peer must not move
/// away from such an endpoint, nor stay at one that was given up.
pub(crate) fn is_detour(endpoint: Option<SocketAddr>) -> bool {
    endpoint.is_some_and(|endpoint| endpoint.ip().is_loopback())
}

fn allowed_ip(net: &IpNet) -> WireguardAllowedIp {
    let family = match net {
        IpNet::V4(_) => WireguardAddressFamily::Ipv4,
        IpNet::V6(_) => WireguardAddressFamily::Ipv6,
    };
    WireguardAllowedIp(vec![
        WireguardAllowedIpAttr::Family(family),
        WireguardAllowedIpAttr::IpAddr(net.addr()),
        WireguardAllowedIpAttr::Cidr(net.prefix_len()),
    ])
}

impl ObjectKind<'_> for &Config {
    const NAME: &'static str = "engine";
    const BACKEND: Backend = Backend::Tunnel;

    fn key(self) -> Key {
        Key::Wire
    }

    fn print(self, verb: &Verb, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (keys, nodes) = (self.identities.len(), self.nodes.len());
        write!(f, "weft wire {verb}: {keys} keys, {nodes} nodes, {} networks", self.networks.len())
    }

    /// The engine reports the public half of each private key.
    fn is_satisfied_by(self, observed: Self) -> bool {
        self.without_private_keys() == *observed
    }
}
