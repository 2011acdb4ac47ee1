//! The virtio-net header that a TAP device puts before a frame (`struct virtio_net_hdr`,
//! linux/virtio_net.h).

use super::frame::BadFrame;

/// Offloaded work on a frame: what the kernel has not done yet, or lets us leave undone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VnetHeader {
    /// Set if the transport checksum has only the sum of the pseudo header.
    pub partial: Option<Partial>,
    /// Whether the kernel or a device has verified the transport checksum.
    pub verified: bool,
    /// Set if the frame stands for several packets.
    pub gso: Option<Gso>,
    /// Length of all headers. Only a hint: the kernel sets it wrongly for forwarded frames, so it
    /// is written but not used.
    pub header_length: u16,
}

/// An unfinished checksum: covers everything from `start` on, and is stored at `start + offset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Partial {
    /// Offset from the beginning of the frame.
    pub start: u16,
    /// Offset from `start`.
    pub offset: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gso {
    pub kind: GsoKind,
    /// Payload of each packet in bytes; the last may have less. Zero is invalid.
    pub size: u16,
    /// Whether the first packet has TCP's CWR flag ("congestion window reduced"), unlike the
    /// others.
    pub reduced: bool,
}

/// Content of a frame that stands for several packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GsoKind {
    /// TCP over IPv4.
    Tcp4,
    /// TCP over IPv6.
    Tcp6,
    /// UDP datagrams of equal size.
    Udp,
}

/// `VIRTIO_NET_HDR_F_NEEDS_CSUM`
const NEEDS_CSUM: u8 = 1;
/// `VIRTIO_NET_HDR_F_DATA_VALID`
const DATA_VALID: u8 = 2;
/// `VIRTIO_NET_HDR_GSO_NONE`, `_TCPV4`, `_TCPV6`, `_UDP_L4` and `_ECN`
const GSO_NONE: u8 = 0;
const GSO_TCPV4: u8 = 1;
const GSO_TCPV6: u8 = 4;
const GSO_UDP_L4: u8 = 5;
const GSO_ECN: u8 = 0x80;

impl VnetHeader {
    /// Length in bytes on a TAP device, unless another one is configured.
    pub const LEN: usize = 10;

    /// Parses the first ten bytes; the rest of the header (the number of buffers) has no meaning
    /// here.
    ///
    /// Numbers are in the machine's byte order, the default of TAP devices.
    pub fn parse(bytes: &[u8]) -> Result<Self, BadFrame> {
        let (&[flags, kind, numbers @ ..], _) =
            bytes.split_first_chunk::<{ Self::LEN }>().ok_or(BadFrame::Truncated)?;
        let (numbers, _) = numbers.as_chunks();
        let [header_length, size, start, offset] =
            [0, 1, 2, 3].map(|at| u16::from_ne_bytes(numbers[at]));
        let partial = (flags & NEEDS_CSUM != 0).then_some(Partial { start, offset });
        let verified = flags & DATA_VALID != 0;
        Ok(Self { partial, verified, gso: gso(kind, size)?, header_length })
    }

    /// Encodes the header for a device with headers of 12 bytes; the first ten are the header of 10
    /// bytes.
    pub fn to_bytes(self) -> [u8; 12] {
        let mut bytes = [0; 12];
        let mut put =
            |at: usize, number: u16| bytes[at..at + 2].copy_from_slice(&number.to_ne_bytes());
        put(2, self.header_length);
        if let Some(gso) = self.gso {
            put(4, gso.size);
        }
        if let Some(partial) = self.partial {
            put(6, partial.start);
            put(8, partial.offset);
            bytes[0] = NEEDS_CSUM;
        }
        if self.verified {
            bytes[0] |= DATA_VALID;
        }
        bytes[1] = self.gso.map_or(GSO_NONE, Gso::code);
        bytes
    }
}

fn gso(kind: u8, size: u16) -> Result<Option<Gso>, BadFrame> {
    let known = match kind & !GSO_ECN {
        GSO_NONE => return Ok(None),
        GSO_TCPV4 => GsoKind::Tcp4,
        GSO_TCPV6 => GsoKind::Tcp6,
        GSO_UDP_L4 => GsoKind::Udp,
        _ => return Err(BadFrame::Offload),
    };
    Ok(Some(Gso { kind: known, size, reduced: kind & GSO_ECN != 0 }))
}

impl Gso {
    fn code(self) -> u8 {
        let kind = match self.kind {
            GsoKind::Tcp4 => GSO_TCPV4,
            GsoKind::Tcp6 => GSO_TCPV6,
            GsoKind::Udp => GSO_UDP_L4,
        };
        kind | if self.reduced { GSO_ECN } else { 0 }
    }
}
