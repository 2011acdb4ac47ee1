//! Links to nodes that may be unreachable at their WireGuard ports.
//!
//! Such a link sends by the detour through [`crate::paths`], and directly while probes return that
//! way. The probes travel inside the session, so a path cannot pass them and drop the data. The
//! link does not follow the source of other packets: a late one would move it back.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use boringtun::noise::TunnResult;

use super::{
    Lane,
    link::{HANDSHAKE, is_data},
};
use crate::sys::Sending;

/// Interval of probes on a direct path, and of the first [`TRIES`] on one that does not answer.
const INTERVAL: Duration = Duration::from_millis(900);
const TRIES: u32 = 5;
/// Interval of further probes, shorter than the life of a NAT mapping.
const PATIENT: Duration = Duration::from_secs(20);
/// Shortest time between two probes that the other node has caused.
const ASK_BACK: Duration = Duration::from_millis(200);
/// Time without an answer after which the link takes the detour. It is checked at each tick.
const DEAD: Duration = Duration::from_millis(2_750);

/// The IPv4 header of a probe: 29 bytes of the protocol for experiments (RFC 3692), without
/// addresses. One byte for the kind and eight for the time of the ping follow.
const HEADER: [u8; 20] = [0x45, 0, 0, 29, 0, 0, 0, 0, 1, 253, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
const PING: u8 = 0;
const PONG: u8 = 1;

/// A packet that was exchanged between the engines, not between containers.
#[derive(Clone, Copy, Debug)]
pub struct Probe {
    kind: u8,
    /// Microseconds since the link of the ping's sender was created.
    time: u64,
}

impl Probe {
    pub fn parse(packet: &[u8]) -> Option<Self> {
        let (kind, time) = packet.strip_prefix(&HEADER)?.split_first()?;
        Some(Self { kind: *kind, time: u64::from_be_bytes(time.try_into().ok()?) })
    }
}

impl Lane {
    /// Probes the direct path of a link if that is due, and leaves one that does not answer.
    pub(super) fn watch_direct(&mut self, slot: usize, now: Instant) {
        let Some(link) = self.links.get(slot) else { return };
        let Some(detour) = link.detour.as_mut().filter(|it| it.tries_direct) else { return };
        if detour.answer.take_if(|(at, _)| now.saturating_duration_since(*at) >= DEAD).is_some() {
            link.endpoint = detour.address;
        }
        let to = if detour.answer.is_some() { link.endpoint } else { link.configured };
        let pause = if detour.unanswered < TRIES { INTERVAL } else { PATIENT };
        if link.live && detour.is_due(pause, now) {
            self.ping(slot, to, now);
        }
    }

    pub(super) fn take_probe(&mut self, slot: usize, probe: Probe, source: SocketAddr) {
        let now = Instant::now();
        let Some(link) = self.links.get(slot).filter(|_| !source.ip().is_loopback()) else {
            return;
        };
        let Some(detour) = link.detour.as_mut().filter(|it| it.tries_direct) else { return };
        if probe.kind == PING {
            let is_new = link.endpoint != source;
            // The first ping may have gone to another address, only a moment ago.
            let asks_back = is_new && (detour.is_due(ASK_BACK, now) || detour.unanswered == 1);
            self.send_probe(slot, Probe { kind: PONG, ..probe }, source);
            if asks_back {
                self.ping(slot, source, now);
            }
        } else if let Some(round_trip) =
            now.duration_since(detour.epoch).checked_sub(Duration::from_micros(probe.time))
            && round_trip < DEAD
        {
            (detour.answer, detour.unanswered) = (Some((now, Some(round_trip))), 0);
            link.endpoint = source;
        }
    }

    fn ping(&mut self, slot: usize, to: SocketAddr, now: Instant) {
        let Some(detour) = self.links.get(slot).and_then(|it| it.detour.as_mut()) else { return };
        (detour.pinged, detour.unanswered) = (Some(now), detour.unanswered.saturating_add(1));
        let time = detour.epoch.elapsed().as_micros() as u64;
        self.send_probe(slot, Probe { kind: PING, time }, to);
    }

    fn send_probe(&mut self, slot: usize, probe: Probe, to: SocketAddr) {
        let packet = [&HEADER[..], &[probe.kind], &probe.time.to_be_bytes()].concat();
        let mut buffer = [0; HANDSHAKE];
        let Some(link) = self.links.get(slot) else { return };
        match link.tunn.encapsulate(&packet, &mut buffer) {
            TunnResult::WriteToNetwork(message) if is_data(message) => {
                // An address that cannot be reached is no fault: the link has its detour.
                let _ = link.socket.send(Sending::one(message), to);
            }
            TunnResult::WriteToNetwork(message) => self.send_message(slot, message, None),
            _ => {}
        }
    }
}
