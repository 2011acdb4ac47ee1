//! Sends the packets of the mesh, as many with one system call as possible.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::ErrorKind,
    net::Ipv4Addr,
};

use super::stream::Stream;
use crate::{
    paths::{Hop, Output, Target},
    sys::{Extra, Poller, SEGMENTS, SEND_BYTES, Sending, Udp},
};

#[derive(Default)]
pub struct Wires {
    pub socket: Option<Udp>,
    /// Source of IPv4 datagrams, if the kernel must not choose it.
    pub source: Option<Ipv4Addr>,
    pub streams: BTreeMap<u64, Stream>,
    /// Streams that may have bytes to write.
    pub unsent: BTreeSet<u64>,
    /// Packets for which there was no room.
    pub lost: u64,
    /// Datagrams of equal size, except for a shorter last one.
    batch: Vec<u8>,
    /// Their destination, and the size of the first.
    bound: Option<(Target, usize)>,
    class: u8,
}

impl Wires {
    pub fn new(source: Option<Ipv4Addr>) -> Self {
        Self { source, ..Self::default() }
    }

    /// Sets the traffic class of the next datagrams, so that marks of congestion pass a relay.
    pub fn set_class(&mut self, class: u8) {
        if class != self.class {
            self.send_batch();
            self.class = class;
        }
    }

    /// Sends everything that is collected. Returns the streams that have failed, which are closed.
    pub fn flush(&mut self, poller: &Poller) -> Vec<u64> {
        self.send_batch();
        let mut failed = Vec::new();
        for id in std::mem::take(&mut self.unsent) {
            if self.streams.get_mut(&id).is_some_and(|stream| stream.flush(poller, id).is_err()) {
                self.streams.remove(&id);
                failed.push(id);
            }
        }
        failed
    }

    fn send_batch(&mut self) {
        if let (Some((target, segment)), Some(socket)) = (self.bound.take(), &self.socket) {
            let sending = Sending { bytes: &self.batch, segment, class: self.class };
            let sent = match target {
                Target::Hop(Hop::Udp(to)) => match self.source.filter(|_| to.is_ipv4()) {
                    Some(source) => socket.send_with(sending, to, Extra::Source(source)),
                    None => socket.send(sending, to),
                },
                Target::Towards(to, hops) => socket.send_with(sending, to, Extra::Hops(hops)),
                Target::WireGuard(port, from) => {
                    let to = (Ipv4Addr::LOCALHOST, port).into();
                    socket.send_with(sending, to, Extra::Source(from))
                }
                Target::Hop(Hop::Stream(_)) => Ok(()),
            };
            // Other errors are those of a route that does not work, which its probes show.
            if sent.is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
                self.lost += self.batch.len().div_ceil(segment) as u64;
            }
        }
        self.batch.clear();
    }

    fn fits(&self, to: Target, size: usize) -> bool {
        self.bound.is_some_and(|(target, segment)| {
            let length = self.batch.len();
            target == to
                && size <= segment
                && length.is_multiple_of(segment)
                && length / segment < SEGMENTS
                && length + size <= SEND_BYTES
        })
    }
}

impl Output for Wires {
    fn send(&mut self, to: Target, header: [u8; 4], rest: &[u8]) {
        if let Target::Hop(Hop::Stream(id)) = to {
            let Some(stream) = self.streams.get_mut(&id) else { return };
            self.lost += u64::from(!stream.push(header, rest));
            self.unsent.insert(id);
            return;
        }
        let size = header.len() + rest.len();
        if !self.fits(to, size) {
            self.send_batch();
            self.bound = Some((to, size));
        }
        self.batch.extend_from_slice(&header);
        self.batch.extend_from_slice(rest);
    }
}
