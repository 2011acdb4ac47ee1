//! Merges received frames of one network, so that the kernel handles one large frame instead of
//! dozens of small ones.
//!
//! **A wrong checksum never becomes right.** The kernel trusts us with the checksum of a merged
//! frame. Encryption proves that the sending *node* sent these bytes, not that the container's
//! checksum was right at that time: a bit that flips in a device or in memory before encryption
//! would be delivered as valid. So each packet is verified before it is merged, as the kernel's own
//! GRO does; that takes about 40 ns for 1,400 bytes, compared to some 700 for decryption. The
//! kernel verifies packets that are passed on alone.
//!
//! Packets are merged only if the result can be split into the same packets again. Only the
//! identification of IPv4 packets that must not be fragmented may differ then, which has no meaning
//! (RFC 6864).

use std::ops::Range;

use super::{
    flow::{Flow, Joined, Merging, Packet},
    frame::layers,
    vnet::VnetHeader,
};

/// Flows that can be open at once; two that share a slot only merge less. A power of two.
const SLOTS: usize = 64;
const NONE: u32 = u32::MAX;

/// Collects the frames of one batch, which lie anywhere in one buffer, and returns fewer and larger
/// ones. Nothing is copied: the results are ranges of that buffer.
#[derive(Debug)]
pub struct Coalescer {
    merging: Merging,
    outputs: Vec<Output>,
    /// Number of outputs that belong to this batch; the others are kept for their memory.
    used: usize,
    /// Output that the next packet of a flow may join, by the hash of the flow.
    open: [u32; SLOTS],
}

/// Data that one `writev` writes to the TAP device: `header`, then `parts` of the buffer.
#[derive(Debug, Default)]
pub struct Output {
    /// Header before the frame.
    pub header: VnetHeader,
    /// Ranges of the buffer that form the frame, in order.
    pub parts: Vec<Range<usize>>,
    /// State of the merged flow; `None` if nothing can be merged.
    flow: Option<Flow>,
}

/// For kernels that support all kinds of merging.
impl Default for Coalescer {
    fn default() -> Self {
        Self::new(Merging::TcpAndUdp)
    }
}

impl Coalescer {
    pub fn new(merging: Merging) -> Self {
        Self { merging, outputs: Vec::new(), used: 0, open: [NONE; SLOTS] }
    }

    /// Adds the Ethernet frame in this range of the buffer, which must not change until
    /// [`Self::clear`]. Frames of a flow keep their order.
    pub fn push(&mut self, buffer: &[u8], place: Range<usize>) {
        let frame = &buffer[place.clone()];
        let Ok(Some(layers)) = layers(frame) else { return self.add(place, None) };
        if layers.fragment {
            // The frame belongs to an unknown flow, so no later frame may overtake it.
            self.open = [NONE; SLOTS];
            return self.add(place, None);
        }
        let slot = layers.hash(frame) as usize % SLOTS;
        let Some(packet) = Packet::new(self.merging, frame, layers) else {
            self.open[slot] = NONE;
            return self.add(place, None);
        };
        let open = self.outputs[..self.used].get_mut(self.open[slot] as usize);
        match open.map_or(Joined::Not, |output| output.join(buffer, place.clone(), &packet)) {
            Joined::Open => {}
            Joined::Full => self.open[slot] = NONE,
            Joined::Not => {
                self.open[slot] = if packet.closing != 0 { NONE } else { self.used as u32 };
                self.add(place, Some(packet));
            }
        }
    }

    fn add(&mut self, place: Range<usize>, packet: Option<Packet>) {
        if self.used == self.outputs.len() {
            self.outputs.push(Output::default());
        }
        self.outputs[self.used].begin(place, packet);
        self.used += 1;
    }

    /// Returns the frames in order, some of them merged. Writes lengths, flags and checksums into
    /// headers in the buffer.
    pub fn finish(&mut self, buffer: &mut [u8]) -> &[Output] {
        self.open = [NONE; SLOTS];
        for output in &mut self.outputs[..self.used] {
            output.finish(buffer);
        }
        &self.outputs[..self.used]
    }

    /// Removes all frames, but keeps the allocated memory.
    pub fn clear(&mut self) {
        self.open = [NONE; SLOTS];
        self.used = 0;
    }
}

impl Output {
    fn begin(&mut self, place: Range<usize>, packet: Option<Packet>) {
        self.header = VnetHeader::default();
        self.flow = packet.map(Flow::new);
        self.parts.clear();
        self.parts.push(place);
    }

    fn join(&mut self, buffer: &[u8], place: Range<usize>, packet: &Packet) -> Joined {
        let (Some(flow), Some(first)) = (&mut self.flow, self.parts.first()) else {
            return Joined::Not;
        };
        let joined = flow.join(&buffer[first.clone()], &buffer[place.clone()], packet);
        if joined != Joined::Not {
            self.parts.push(place.start + packet.headers..place.end);
        }
        joined
    }

    fn finish(&mut self, buffer: &mut [u8]) {
        if let (Some(flow), Some(first)) = (self.flow.take(), self.parts.first()) {
            self.header = flow.finish(&mut buffer[first.clone()]);
        }
    }
}
