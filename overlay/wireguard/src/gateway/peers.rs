//! The WireGuard sessions with the devices. Does no I/O.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::SystemTime,
};

use boringtun::{
    noise::{Packet, Tunn, TunnResult, handshake::parse_handshake_anon, rate_limiter::RateLimiter},
    x25519::{PublicKey, StaticSecret},
};

use super::{
    config::{Device, DeviceStatus},
    filter::{Filter, Sender},
    limits::Limits,
};
use crate::Key;

/// Longest packet on either side.
pub const PACKET_MAX: usize = 1 << 16;
/// Bytes that WireGuard adds to a packet.
const OVERHEAD: usize = 32;
/// A flow other than TCP is kept for at least this many seconds after its last packet.
const FLOW_SECONDS: u64 = 120;

/// The upper 24 bits of the indexes of a device's sessions.
pub type Number = u32;

/// The addresses of a datagram. Replies must come from the one that the device has sent to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    pub remote: SocketAddr,
    pub local: Option<IpAddr>,
}

pub trait Output {
    fn send_to_device(&mut self, route: Route, datagram: &[u8]);
    fn send_to_network(&mut self, number: Number, packet: &[u8]);
}

pub struct Peer {
    pub key: Key,
    pub device: Device,
    pub status: DeviceStatus,
    tunnel: Tunn,
    route: Option<Route>,
    filter: Filter,
}

pub struct Peers {
    secret: StaticSecret,
    public: PublicKey,
    /// Only checks that the sender knows the public key; its limit is never reached.
    macs: Arc<RateLimiter>,
    limits: Limits,
    seconds: u64,
    peers: BTreeMap<Number, Peer>,
    buffer: Vec<u8>,
}

impl Peers {
    pub fn new(private_key: Key) -> Self {
        let secret = StaticSecret::from(private_key.0);
        let public = PublicKey::from(&secret);
        let macs = Arc::new(RateLimiter::new(&public, u64::MAX));
        let (limits, seconds, peers) = Default::default();
        Self {
            secret,
            public,
            macs,
            limits,
            seconds,
            peers,
            buffer: vec![0; PACKET_MAX + OVERHEAD],
        }
    }

    pub fn all(&self) -> &BTreeMap<Number, Peer> {
        &self.peers
    }

    /// Replaces the devices. Those that stay keep their sessions.
    pub fn set(&mut self, mut devices: BTreeMap<Key, Device>, out: &mut impl Output) {
        self.keep(out, |peer| {
            devices.get(&peer.key).is_some_and(|it| it.netns == peer.device.netns)
        });
        for peer in self.peers.values_mut() {
            peer.device = devices.remove(&peer.key).unwrap_or_default();
        }
        for (key, device) in devices {
            let mut numbers = std::iter::repeat_with(|| rand::random::<Number>() >> 8);
            let number = numbers.find(|it| !self.peers.contains_key(it)).expect("there is no end");
            let macs = Some(Arc::clone(&self.macs));
            let tunnel = Tunn::new(self.secret.clone(), key.0.into(), None, None, number, macs);
            let (status, route, filter) = Default::default();
            self.peers.insert(number, Peer { key, device, status, tunnel, route, filter });
        }
    }

    /// Takes the status that a device had in an earlier process, and returns its number.
    pub fn resume(&mut self, key: Key, last: DeviceStatus) -> Option<Number> {
        let (number, peer) = self.peers.iter_mut().find(|(_, peer)| peer.key == key)?;
        if peer.status.seen.is_none() {
            peer.status = last;
        }
        Some(*number)
    }

    /// Begins a handshake with a device that still uses the session of an earlier process. By itself
    /// it would do so only after 15 seconds.
    fn call_back(&mut self, route: Route, out: &mut impl Output) {
        let remote = SocketAddr::new(route.remote.ip().to_canonical(), route.remote.port());
        for peer in self.peers.values_mut() {
            if peer.route.is_none() && peer.status.seen.is_some_and(|(_, from)| from == remote) {
                peer.route = Some(route);
                send(
                    peer.tunnel.format_handshake_initiation(&mut self.buffer, false),
                    peer.route,
                    out,
                );
            }
        }
    }

    /// Removes the other devices and resets their connections, so that no server waits for them.
    fn keep(&mut self, out: &mut impl Output, stays: impl Fn(&Peer) -> bool) {
        self.peers.retain(|number, peer| {
            if stays(peer) {
                return true;
            }
            for [for_service, for_device] in peer.filter.resets() {
                out.send_to_network(*number, &for_service);
                send(peer.tunnel.encapsulate(&for_device, &mut self.buffer), peer.route, out);
            }
            false
        });
    }

    /// Must be called once a second.
    pub fn tick(&mut self, now: SystemTime, out: &mut impl Output) {
        self.keep(out, |peer| peer.device.expires.is_none_or(|end| now < end));
        (self.limits, self.seconds) = (Limits::default(), self.seconds + 1);
        for peer in self.peers.values_mut() {
            send(peer.tunnel.update_timers(&mut self.buffer), peer.route, out);
            if self.seconds.is_multiple_of(FLOW_SECONDS) {
                peer.filter.age();
            }
        }
    }

    /// Handles a datagram from anybody.
    pub fn take_datagram(
        &mut self,
        route: Route,
        datagram: &[u8],
        now: SystemTime,
        out: &mut impl Output,
    ) {
        let Some(number) = self.claimed_sender(route.remote.ip(), datagram) else { return };
        let Some(peer) = self.peers.get_mut(&number) else { return self.call_back(route, out) };
        match peer.tunnel.decapsulate(None, datagram, &mut self.buffer) {
            TunnResult::Err(_) => return,
            TunnResult::Done => {}
            TunnResult::WriteToNetwork(reply) => out.send_to_device(route, reply),
            TunnResult::WriteToTunnelV4(packet, _) | TunnResult::WriteToTunnelV6(packet, _) => {
                if peer.filter.passes(&peer.device, Sender::Device, packet) {
                    peer.status.received_bytes += packet.len() as u64;
                    out.send_to_network(number, packet);
                } else {
                    peer.status.denied_packets += 1;
                }
            }
        }
        // An initiation may be a recorded one, and a cookie needs only public keys.
        let kind = Tunn::parse_incoming_packet(datagram);
        if matches!(kind, Ok(Packet::PacketData(_) | Packet::HandshakeResponse(_))) {
            let remote = SocketAddr::new(route.remote.ip().to_canonical(), route.remote.port());
            (peer.route, peer.status.seen) = (Some(route), Some((now, remote)));
            // Packets that have waited for a session.
            while send(peer.tunnel.decapsulate(None, &[], &mut self.buffer), peer.route, out) {}
        }
    }

    fn claimed_sender(&mut self, source: IpAddr, datagram: &[u8]) -> Option<Number> {
        let mut is_within_limits = || {
            let mut routes = self.peers.values().filter_map(|peer| peer.route);
            self.limits.take(source, routes.any(|route| route.remote.ip() == source))
        };
        match self.macs.verify_packet(None, datagram, &mut []).ok()? {
            Packet::PacketData(data) => Some(data.receiver_idx >> 8),
            Packet::PacketCookieReply(cookie) => Some(cookie.receiver_idx >> 8),
            _ if !is_within_limits() => None,
            Packet::HandshakeResponse(response) => Some(response.receiver_idx >> 8),
            Packet::HandshakeInit(init) => {
                let half = parse_handshake_anon(&self.secret, &self.public, &init).ok()?;
                let key = Key(half.peer_static_public);
                self.peers.iter().find(|(_, peer)| peer.key == key).map(|(number, _)| *number)
            }
        }
    }

    /// Handles a packet from the router of a device.
    pub fn take_packet(&mut self, number: Number, packet: &[u8], out: &mut impl Output) {
        if let Some(peer) = self.peers.get_mut(&number).filter(|peer| peer.route.is_some())
            && peer.filter.passes(&peer.device, Sender::Network, packet)
        {
            peer.status.sent_bytes += packet.len() as u64;
            send(peer.tunnel.encapsulate(packet, &mut self.buffer), peer.route, out);
        }
    }
}

/// Returns whether there was a datagram to send.
fn send(result: TunnResult<'_>, route: Option<Route>, out: &mut impl Output) -> bool {
    let (TunnResult::WriteToNetwork(datagram), Some(route)) = (result, route) else { return false };
    out.send_to_device(route, datagram);
    true
}
