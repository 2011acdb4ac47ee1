//! WireGuard devices over generic netlink (linux/wireguard.h).
//!
//! The request for a device is sent in the host's namespace, where its UDP socket stays, and the
//! device is created in the tunnel's. Keys are in the messages only: no error and no operation
//! prints them.

use std::time::{Duration, SystemTime};
use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use ipnet::IpNet;
use netlink_packet_core::Emitable as _;
use netlink_packet_wireguard::WireguardAttribute;
use weft_wireguard::PeerStatus;

use super::KernelError;
use super::codec::{Message, attribute, attributes, get_ip, get_u16};
use super::socket::Socket;
use super::uapi::*;

/// Length of `struct genlmsghdr`.
const FIXED: usize = 4;
/// Lifetime of a session without a new handshake (REJECT_AFTER_TIME of the WireGuard paper, section
/// 6.1). After it the peer may have moved.
const SESSION: Duration = Duration::from_secs(180);

/// ID of the generic netlink family, which differs from boot to boot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Family(u16);

/// A device, as the kernel reports it.
#[derive(Default)]
pub(crate) struct Device {
    /// Body of the first message, which has the attributes of the device itself.
    body: Vec<u8>,
    pub(crate) peers: Vec<SeenPeer>,
}

impl Device {
    pub(crate) fn attribute(&self, kind: u16) -> Option<&[u8]> {
        attribute(&self.body, FIXED, kind)
    }
}

/// Hides the attributes, which include the private key.
impl fmt::Debug for Device {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Device").field("peers", &self.peers).finish_non_exhaustive()
    }
}

/// A peer, as the kernel reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SeenPeer {
    pub(crate) key: weft_wireguard::Key,
    pub(crate) endpoint: Option<SocketAddr>,
    pub(crate) keepalive: u16,
    /// Time of the last handshake since 1970, by the host's clock.
    pub(crate) handshake: Option<Duration>,
    pub(crate) received: u64,
    pub(crate) sent: u64,
    pub(crate) allowed: Vec<IpNet>,
}

impl SeenPeer {
    /// Returns the time since the last handshake.
    pub(crate) fn handshake_age(&self, now: SystemTime) -> Option<Duration> {
        let now = now.duration_since(SystemTime::UNIX_EPOCH).ok()?;
        Some(now.saturating_sub(self.handshake?))
    }

    /// Returns whether the peer has a session, so that its endpoint is authentic.
    pub(crate) fn is_alive(&self, now: SystemTime) -> bool {
        self.handshake_age(now).is_some_and(|age| age < SESSION)
    }
}

/// Returns the status of the link to one node: the sum over its keys and ours, with the endpoint of
/// the last handshake.
pub(crate) fn status(peers: &[&SeenPeer], now: SystemTime) -> PeerStatus {
    let last = peers.iter().max_by_key(|peer| (peer.handshake, peer.endpoint.is_some()));
    PeerStatus {
        endpoint: last.and_then(|peer| peer.endpoint),
        handshake_age: last.and_then(|peer| peer.handshake_age(now)),
        sent: peers.iter().map(|peer| peer.sent).sum(),
        received: peers.iter().map(|peer| peer.received).sum(),
        ..PeerStatus::default()
    }
}

/// Converts the error of a failed device creation.
pub(crate) fn refusal(errno: i32) -> KernelError {
    match errno {
        // No module provides the type (rtnetlink, "Unknown device type").
        libc::EOPNOTSUPP => KernelError::Missing { what: "WireGuard", option: "CONFIG_WIREGUARD" },
        _ => KernelError::errno("creating a WireGuard device", errno),
    }
}

pub(crate) fn family(socket: &mut Socket) -> Result<Family, KernelError> {
    let header = [CTRL_CMD_GETFAMILY, 1, 0, 0];
    let mut question = Message::new(GENL_ID_CTRL, NLM_F_REQUEST | NLM_F_ACK, &header);
    question.text(CTRL_ATTR_FAMILY_NAME, WG_GENL_NAME);
    let mut found = None;
    let asked = socket.ask("WireGuard netlink family", question, |message| {
        if message.kind == GENL_ID_CTRL {
            let id = attribute(message.body, FIXED, CTRL_ATTR_FAMILY_ID);
            found = id.and_then(|value| get_u16(value, 0));
        }
    });
    match (asked, found) {
        (Ok(()), Some(id)) => Ok(Family(id)),
        (Ok(()), None) | (Err(KernelError::Refused { errno: libc::ENOENT, .. }), _) => {
            Err(refusal(libc::EOPNOTSUPP))
        }
        (Err(error), _) => Err(error),
    }
}

pub(crate) fn read(socket: &mut Socket, family: Family, index: u32) -> Result<Device, KernelError> {
    let header = [WG_CMD_GET_DEVICE, WG_GENL_VERSION, 0, 0];
    let mut question = Message::new(family.0, NLM_F_REQUEST | NLM_F_DUMP, &header);
    question.u32(WGDEVICE_A_IFINDEX, index);
    // A device with many peers is split over several messages.
    let parts = socket.dump("WireGuard device", &question, |message, parts| {
        if message.kind == family.0 {
            parts.push(parse(message.body));
        }
    })?;
    Ok(parts.into_iter().reduce(joined).unwrap_or_default())
}

/// Joins two parts of a device; a peer whose list was split continues in the next part.
fn joined(mut device: Device, part: Device) -> Device {
    for peer in part.peers {
        match device.peers.iter_mut().find(|there| there.key == peer.key) {
            Some(there) => there.allowed.extend(peer.allowed),
            None => device.peers.push(peer),
        }
    }
    device
}

fn parse(body: &[u8]) -> Device {
    let peers = attribute(body, FIXED, WGDEVICE_A_PEERS).unwrap_or(&[]);
    Device {
        body: body.to_vec(),
        peers: attributes(peers, 0).filter_map(|(_, peer)| parse_peer(peer)).collect(),
    }
}

fn parse_peer(peer: &[u8]) -> Option<SeenPeer> {
    let get = |kind| attribute(peer, 0, kind);
    let number = |kind| {
        let value = get(kind).and_then(|value| <[u8; 8]>::try_from(value).ok());
        value.map_or(0, u64::from_ne_bytes)
    };
    let allowed = get(WGPEER_A_ALLOWEDIPS).unwrap_or(&[]);
    Some(SeenPeer {
        key: get(WGPEER_A_PUBLIC_KEY).and_then(key)?,
        endpoint: get(WGPEER_A_ENDPOINT).and_then(get_endpoint),
        keepalive: get(WGPEER_A_PERSISTENT_KEEPALIVE_INTERVAL)
            .and_then(|value| get_u16(value, 0))
            .unwrap_or(0),
        handshake: get(WGPEER_A_LAST_HANDSHAKE_TIME).and_then(get_time),
        received: number(WGPEER_A_RX_BYTES),
        sent: number(WGPEER_A_TX_BYTES),
        allowed: attributes(allowed, 0).filter_map(|(_, net)| get_allowed(net)).collect(),
    })
}

pub(crate) fn key(bytes: &[u8]) -> Option<weft_wireguard::Key> {
    bytes.try_into().ok().map(weft_wireguard::Key)
}

/// Parses a `struct __kernel_timespec`; zero is never.
fn get_time(bytes: &[u8]) -> Option<Duration> {
    let part = |at: usize| {
        let bytes = bytes.get(at..at + 8)?.try_into().ok()?;
        u64::try_from(i64::from_ne_bytes(bytes)).ok()
    };
    let (seconds, nanoseconds) = (part(0)?, u32::try_from(part(8)?).ok()?);
    (seconds != 0 || nanoseconds != 0).then(|| Duration::new(seconds, nanoseconds))
}

fn get_allowed(net: &[u8]) -> Option<IpNet> {
    let address = attribute(net, 0, WGALLOWEDIP_A_IPADDR).and_then(get_ip)?;
    let length = *attribute(net, 0, WGALLOWEDIP_A_CIDR_MASK)?.first()?;
    IpNet::new(address, length).ok()
}

/// Parses a `struct sockaddr_in` or `sockaddr_in6`.
fn get_endpoint(bytes: &[u8]) -> Option<SocketAddr> {
    let port = u16::from_be_bytes(bytes.get(2..4)?.try_into().ok()?);
    let address: IpAddr = match i32::from(get_u16(bytes, 0)?) {
        libc::AF_INET => Ipv4Addr::from(<[u8; 4]>::try_from(bytes.get(4..8)?).ok()?).into(),
        libc::AF_INET6 => Ipv6Addr::from(<[u8; 16]>::try_from(bytes.get(8..24)?).ok()?).into(),
        _ => return None,
    };
    Some(SocketAddr::new(address, port))
}

pub(crate) fn change(family: Family, index: u32, attributes: &[WireguardAttribute]) -> Message {
    let mut body = vec![0; attributes.buffer_len()];
    attributes.emit(&mut body);
    let header = [WG_CMD_SET_DEVICE, WG_GENL_VERSION, 0, 0];
    let mut message = Message::new(family.0, NLM_F_REQUEST | NLM_F_ACK, &header);
    message.u32(WGDEVICE_A_IFINDEX, index).raw(&body);
    message
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kernel::codec::messages;
    use crate::kernel::state::{Object, Objects, Peer, Secret, Verb};

    const FAMILY: Family = Family(0x21);

    fn peer(endpoint: &str) -> Peer {
        Peer {
            link: "weft-wg0".into(),
            key: weft_wireguard::Key([7; 32]),
            allowed: vec!["100.64.0.4/32".parse().unwrap()],
            endpoint: endpoint.parse().ok(),
            keepalive: 25,
        }
    }

    fn secret() -> Object {
        let key = weft_wireguard::Key([9; 32]);
        Object::Secret(Secret { link: "weft-wg0".into(), key, port: 51820 })
    }

    fn read_back(objects: &[Object]) -> Device {
        let changes = objects.iter().flat_map(|object| object.device_changes(&Verb::Add).unwrap());
        let bytes = change(FAMILY, 3, &changes.collect::<Vec<_>>()).finish(1);
        parse(messages(&bytes).next().unwrap().body)
    }

    /// The bytes that `wg set` of wireguard-tools sends, except for our sequence number.
    #[test]
    fn peer_is_encoded_like_wg_set() {
        let changes = Object::Peer(peer("192.0.2.2:51822")).device_changes(&Verb::Add).unwrap();
        let bytes = change(FAMILY, 3, &changes).finish(1);
        let mut expected: Vec<u8> = vec![
            140, 0, 0, 0, 0x21, 0, 5, 0, 1, 0, 0, 0, 0, 0, 0, 0, // nlmsghdr
            1, 1, 0, 0, // WG_CMD_SET_DEVICE
            8, 0, 1, 0, 3, 0, 0, 0, // ifindex
            112, 0, 8, 0x80, 108, 0, 0, 0x80, // peers, the first
            36, 0, 1, 0, // public key
        ];
        expected.extend([7; 32]);
        expected.extend([8, 0, 3, 0, 2, 0, 0, 0]); // replace the allowed addresses
        expected.extend([20, 0, 4, 0, 2, 0, 0xca, 0x6e, 192, 0, 2, 2, 0, 0, 0, 0, 0, 0, 0, 0]);
        expected.extend([6, 0, 5, 0, 25, 0, 0, 0]); // keepalive
        expected.extend([32, 0, 9, 0x80, 28, 0, 0, 0x80]);
        expected
            .extend([6, 0, 1, 0, 2, 0, 0, 0, 8, 0, 2, 0, 100, 64, 0, 4, 5, 0, 3, 0, 32, 0, 0, 0]);
        assert_eq!(bytes, expected);
    }

    #[test]
    fn written_messages_can_be_parsed() {
        for endpoint in ["192.0.2.2:51822", "[2001:db8::2]:51823"] {
            let written = [secret(), Object::Peer(peer(endpoint))];
            let device = read_back(&written);
            let mut observed = Objects::new();
            Object::observe_device("weft-wg0", &device, &mut observed);
            assert_eq!(observed.into_values().collect::<Vec<_>>(), written);
            let [seen] = &device.peers[..] else { panic!("{device:?}") };
            assert_eq!(seen.endpoint, endpoint.parse().ok());
            assert_eq!((seen.keepalive, seen.handshake), (25, None));
            assert_eq!(seen.allowed, peer(endpoint).allowed);
        }
    }

    #[test]
    fn split_peer_continues_in_the_next_part() {
        let one = |net: &str| {
            read_back(&[Object::Peer(Peer { allowed: vec![net.parse().unwrap()], ..peer("") })])
        };
        let whole = joined(joined(Device::default(), one("100.64.0.4/32")), one("100.64.0.5/32"));
        assert_eq!(whole.peers.len(), 1);
        assert_eq!(whole.peers[0].allowed.len(), 2);
        assert_eq!(whole.peers[0].endpoint, None);
    }

    #[test]
    fn session_expires_after_three_minutes() {
        let mut seen = read_back(&[Object::Peer(peer(""))]).peers.remove(0);
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1000);
        assert!(!seen.is_alive(now));
        seen.handshake = get_time(&[821i64.to_ne_bytes(), 0i64.to_ne_bytes()].concat());
        assert!(seen.is_alive(now));
        assert!(!seen.is_alive(now + Duration::from_secs(1)));
        assert_eq!(get_time(&[0; 16]), None);
    }

    #[test]
    fn keys_are_not_printed() {
        let device = read_back(&[secret()]);
        assert!(!format!("{device:?}{:?}", peer("")).contains("9, 9"), "{device:?}");
    }

    #[test]
    fn missing_wireguard_is_reported() {
        assert_eq!(
            refusal(libc::EOPNOTSUPP).to_string(),
            "this kernel has no WireGuard (CONFIG_WIREGUARD)"
        );
    }
}
