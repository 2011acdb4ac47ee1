//! Parts of an Ethernet frame.

use super::{bytes::be16, checksum::Sum, tcp};

/// Length of an Ethernet header without tags.
pub(super) const ETHERNET: usize = 14;
/// Ethertypes of VLAN tags: IEEE 802.1Q, and provider tags (802.1ad).
const TAGS: [u16; 2] = [0x8100, 0x88a8];
const TAG: usize = 4;
/// 802.1ad allows two; frames with more are not parsed as IP.
const MAX_TAGS: usize = 2;

const ETHERTYPE_IPV4: u16 = 0x0800;
const ETHERTYPE_IPV6: u16 = 0x86dd;

pub(super) const TCP: u8 = 6;
pub(super) const UDP: u8 = 17;
/// IPv6 extension headers that may precede a transport header.
const HOP_BY_HOP: u8 = 0;
const ROUTING: u8 = 43;
const FRAGMENT: u8 = 44;
const DESTINATION_OPTIONS: u8 = 60;
/// RFC 8200 (section 4.1) recommends at most five. Frames with more than this are rejected, to
/// limit the work for one frame.
const MAX_EXTENSIONS: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadFrame {
    #[error("frame shorter than its headers say")]
    Truncated,
    #[error("frame longer than the maximum packet size")]
    TooLong,
    #[error("inconsistent IP header")]
    Network,
    #[error("inconsistent transport header")]
    Transport,
    #[error("virtio-net header does not match the frame")]
    Offload,
    #[error("ARP or neighbour message with a hardware address other than its sender's")]
    Neighbor,
}

/// IPv4 or IPv6.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Family {
    V4,
    V6,
}

impl Family {
    pub(super) fn of_ethertype(ethertype: u16) -> Option<Self> {
        match ethertype {
            ETHERTYPE_IPV4 => Some(Self::V4),
            ETHERTYPE_IPV6 => Some(Self::V6),
            _ => None,
        }
    }

    /// Returns the length of the header without options or extensions.
    pub(super) fn fixed_length(self) -> usize {
        match self {
            Self::V4 => 20,
            Self::V6 => 40,
        }
    }
}

/// Returns the type and the offset of an Ethernet frame's payload.
pub(super) fn link(frame: &[u8]) -> Result<(u16, usize), BadFrame> {
    if frame.len() < ETHERNET {
        return Err(BadFrame::Truncated);
    }
    let mut network = ETHERNET;
    for _ in 0..MAX_TAGS {
        if !TAGS.contains(&be16(frame, network - 2)) {
            break;
        }
        network += TAG;
        if frame.len() < network {
            return Err(BadFrame::Truncated);
        }
    }
    Ok((be16(frame, network - 2), network))
}

/// Positions of the parts of an IP packet in its frame.
#[derive(Clone, Copy, Debug)]
pub(super) struct Layers {
    pub(super) family: Family,
    /// Offset of the IP header.
    pub(super) network: usize,
    /// Offset after the IP header and its extensions.
    pub(super) transport: usize,
    /// Protocol at that offset.
    pub(super) protocol: u8,
    /// Whether the packet is a fragment, which may have no transport header.
    pub(super) fragment: bool,
    /// Offset of the end of the packet; the rest of the frame is padding.
    pub(super) end: usize,
}

/// Returns the layers of a frame that carries IP; `network <= transport <= end <= frame.len()`.
pub(super) fn layers(frame: &[u8]) -> Result<Option<Layers>, BadFrame> {
    let (ethertype, network) = link(frame)?;
    match Family::of_ethertype(ethertype) {
        Some(Family::V4) => layers4(frame, network).map(Some),
        Some(Family::V6) => layers6(frame, network).map(Some),
        None => Ok(None),
    }
}

fn layers4(frame: &[u8], network: usize) -> Result<Layers, BadFrame> {
    let packet = &frame[network..];
    if packet.len() < Family::V4.fixed_length() {
        return Err(BadFrame::Truncated);
    }
    let header = usize::from(packet[0] & 0xf) * 4;
    let total = usize::from(be16(packet, 2));
    if packet[0] >> 4 != 4 || header < Family::V4.fixed_length() || total < header {
        return Err(BadFrame::Network);
    }
    if total > packet.len() {
        return Err(BadFrame::Truncated);
    }
    Ok(Layers {
        family: Family::V4,
        network,
        transport: network + header,
        protocol: packet[9],
        // "More fragments" and the offset (RFC 791).
        fragment: be16(packet, 6) & 0x3fff != 0,
        end: network + total,
    })
}

fn layers6(frame: &[u8], network: usize) -> Result<Layers, BadFrame> {
    let packet = &frame[network..];
    if packet.len() < Family::V6.fixed_length() {
        return Err(BadFrame::Truncated);
    }
    if packet[0] >> 4 != 6 {
        return Err(BadFrame::Network);
    }
    let total = Family::V6.fixed_length() + usize::from(be16(packet, 4));
    let packet = packet.get(..total).ok_or(BadFrame::Truncated)?;
    let mut layers = Layers {
        family: Family::V6,
        network,
        transport: network + Family::V6.fixed_length(),
        protocol: packet[6],
        fragment: false,
        end: network + total,
    };
    if is_extension(layers.protocol) {
        layers.skip_extensions(frame)?;
    }
    Ok(layers)
}

fn is_extension(protocol: u8) -> bool {
    matches!(protocol, HOP_BY_HOP | ROUTING | FRAGMENT | DESTINATION_OPTIONS)
}

impl Layers {
    /// Returns the sum of the pseudo header for a transport packet of `length` bytes (RFC 9293,
    /// section 3.1; RFC 8200, section 8.1), if the packet is not source-routed.
    pub(super) fn pseudo_header(&self, frame: &[u8], length: u16) -> Sum {
        let addresses = match self.family {
            Family::V4 => self.network + 12..self.network + 20,
            Family::V6 => self.network + 8..self.network + 40,
        };
        Sum::default().bytes(&frame[addresses]).word(u16::from(self.protocol)).word(length)
    }

    /// Returns the offset of the TCP checksum, or else of the UDP checksum, in its header.
    pub(super) fn checksum_offset(&self) -> usize {
        if self.protocol == TCP { tcp::CHECKSUM } else { 6 }
    }

    fn skip_extensions(&mut self, frame: &[u8]) -> Result<(), BadFrame> {
        for _ in 0..=MAX_EXTENSIONS {
            // The data after the header of a later fragment is not a header.
            if !is_extension(self.protocol) || self.fragment {
                return Ok(());
            }
            let rest = &frame[self.transport..self.end];
            let &[next, units, ..] = rest else { return Err(BadFrame::Network) };
            let length = match self.protocol {
                FRAGMENT => 8,
                _ => 8 + usize::from(units) * 8,
            };
            if rest.len() < length {
                return Err(BadFrame::Network);
            }
            // "M" and the offset (RFC 8200, section 4.5); if both are zero, it is the whole packet.
            self.fragment = self.protocol == FRAGMENT && be16(rest, 2) & 0xfff9 != 0;
            self.transport += length;
            self.protocol = next;
        }
        Err(BadFrame::Network)
    }
}

/// Returns the length of a TCP header with its options, which are inside the packet.
pub(super) fn tcp_header_length(packet: &[u8]) -> Result<usize, BadFrame> {
    let words = packet.get(tcp::FLAGS - 1).map_or(0, |byte| usize::from(byte >> 4));
    match words * 4 {
        length if (tcp::FIXED..=packet.len()).contains(&length) => Ok(length),
        _ => Err(BadFrame::Transport),
    }
}
