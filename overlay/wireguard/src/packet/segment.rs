//! Splits a frame from a TAP device into the packets that go into the tunnel.

use super::{
    checksum::Sum,
    cut::Cut,
    ecn::Ecn,
    frame::{self, BadFrame, ETHERNET},
    hash::hardware_hash,
    outer::Outer,
    vnet::{Partial, VnetHeader},
};

/// Packets of one frame. Each can be written independently, in any order.
#[derive(Clone, Debug)]
pub struct Segments<'a> {
    frame: &'a [u8],
    hash: u32,
    ecn: Ecn,
    work: Work,
}

/// Work that remains to be done on the frame.
#[derive(Clone, Copy, Debug)]
enum Work {
    None,
    Checksum(Partial),
    Cut(Cut),
}

impl<'a> Segments<'a> {
    /// Checks the frame against its own headers; only those values of the virtio-net header are
    /// used that they confirm.
    ///
    /// A frame that stands for several packets must have an unfinished checksum, or a verified one:
    /// otherwise a wrong checksum would be replaced by right ones.
    pub fn new(header: VnetHeader, frame: &'a [u8]) -> Result<Self, BadFrame> {
        frame::link(frame)?;
        let layers = frame::layers(frame);
        let known = layers.ok().flatten();
        let work = match (header.gso, header.partial) {
            (Some(_), None) if !header.verified => return Err(BadFrame::Offload),
            (Some(gso), partial) => Work::Cut(Cut::new(gso, partial, frame, layers?)?),
            (None, Some(partial)) => Work::Checksum(checked(partial, frame)?),
            (None, None) => Work::None,
        };
        let hash = known.map_or_else(|| hardware_hash(frame), |known| known.hash(frame));
        let segments = Self { frame, hash, ecn: Ecn::of_frame(frame), work };
        match u16::try_from(segments.length(0)) {
            Ok(_) => Ok(segments),
            Err(_) => Err(BadFrame::TooLong),
        }
    }

    /// Returns the number of packets; at least one.
    pub fn count(&self) -> usize {
        match &self.work {
            Work::Cut(cut) => cut.count,
            Work::None | Work::Checksum(_) => 1,
        }
    }

    /// Returns the length of one packet, with the headers around the frame. None is longer than the
    /// first, and only the last is shorter.
    pub fn length(&self, index: usize) -> usize {
        Outer::LEN
            + match &self.work {
                Work::Cut(cut) => cut.headers + cut.payload(index, self.frame).len(),
                Work::None | Work::Checksum(_) => self.frame.len(),
            }
    }

    /// Returns the hash of the flow, see [`super::flow_hash`].
    pub fn hash(&self) -> u32 {
        self.hash
    }

    /// Returns the ECN mark of the tunnel's header, which the underlay's should have too.
    pub fn ecn(&self) -> Ecn {
        self.ecn
    }

    /// Writes one packet to the beginning of `out` and returns its length; `None` if `out` is too
    /// short or there is no such packet.
    pub fn write(&self, index: usize, outer: &Outer, out: &mut [u8]) -> Option<usize> {
        if index >= self.count() {
            return None;
        }
        let length = self.length(index);
        let (head, frame) = out.get_mut(..length)?.split_first_chunk_mut()?;
        outer.write(head, frame.len() as u16, self.hash, self.ecn);
        match &self.work {
            Work::None => frame.copy_from_slice(self.frame),
            Work::Checksum(partial) => finish(*partial, self.frame, frame),
            Work::Cut(cut) => cut.write(index, self.frame, frame),
        }
        Some(length)
    }
}

/// Returns the position of an unfinished checksum, if it is inside the frame.
fn checked(partial: Partial, frame: &[u8]) -> Result<Partial, BadFrame> {
    let field = usize::from(partial.start) + usize::from(partial.offset);
    match usize::from(partial.start) >= ETHERNET && field + 2 <= frame.len() {
        true => Ok(partial),
        false => Err(BadFrame::Offload),
    }
}

/// Copies the frame and finishes its checksum; the checksum field has the sum of the pseudo header.
fn finish(partial: Partial, frame: &[u8], out: &mut [u8]) {
    let (start, offset) = (usize::from(partial.start), usize::from(partial.offset));
    let (before, covered) = frame.split_at(start);
    let (out_before, out) = out.split_at_mut(start);
    out_before.copy_from_slice(before);
    let sum = Sum::default().copied(covered, out).finish_not_zero();
    out[offset..offset + 2].copy_from_slice(&sum);
}
