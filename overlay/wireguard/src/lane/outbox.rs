//! Sealed packets of one link that are sent with one system call.

use std::io;

use super::link::{HANDSHAKE, Link, OVERHEAD};
use crate::{
    packet::Ecn,
    sys::{SEGMENTS, SEND_BYTES, Sending},
};

/// Packets of equal size, except for a shorter last one, and with the same ECN mark.
pub struct Outbox {
    buffer: Vec<u8>,
    length: usize,
    segment: usize,
    count: usize,
    /// Link of the packets, and their outer headers; meaningless while there are none.
    slot: usize,
    ecn: Ecn,
    /// Whether the last packet is shorter, so that none can follow.
    closed: bool,
}

impl Outbox {
    pub fn new() -> Self {
        let buffer = vec![0; SEND_BYTES + OVERHEAD + HANDSHAKE];
        let ecn = Ecn::default();
        Self { buffer, length: 0, segment: 0, count: 0, slot: 0, ecn, closed: false }
    }

    /// Returns the slot of the collected packets, if there are any.
    pub fn pending(&self) -> Option<usize> {
        (self.count > 0).then_some(self.slot)
    }

    /// Returns whether the collected packets must be sent before a packet of `size` bytes of this
    /// link is added.
    pub fn must_flush(&self, slot: usize, size: usize, ecn: Ecn) -> bool {
        self.count > 0
            && (self.slot != slot
                || self.ecn != ecn
                || self.closed
                || size > self.segment
                || self.count == SEGMENTS
                || self.length + size > SEND_BYTES)
    }

    /// Returns the buffer for the next packet, which has `length` bytes before it is sealed.
    pub fn room(&mut self, length: usize) -> &mut [u8] {
        let end = self.length + length + OVERHEAD + HANDSHAKE;
        if self.buffer.len() < end {
            // Only a frame that no path carries unfragmented is this long.
            self.buffer.resize(end, 0);
        }
        &mut self.buffer[self.length..]
    }

    /// Adds the packet of `size` bytes at the beginning of [`Self::room`].
    pub fn push(&mut self, slot: usize, size: usize, ecn: Ecn) {
        if self.count == 0 {
            (self.slot, self.ecn) = (slot, ecn);
            self.segment = size;
        }
        self.closed = size < self.segment;
        self.length += size;
        self.count += 1;
    }

    /// Sends the collected packets; returns the number of bytes and packets.
    pub fn flush(&mut self, link: &Link) -> (usize, usize, io::Result<()>) {
        let bytes = &self.buffer[..self.length];
        let sending = Sending { bytes, segment: self.segment, class: self.ecn.class() };
        let sent = link.socket.send(sending, link.endpoint);
        (self.length, self.clear(), sent)
    }

    /// Drops the collected packets; returns their number.
    pub fn clear(&mut self) -> usize {
        self.length = 0;
        self.closed = false;
        std::mem::take(&mut self.count)
    }
}
