//! The first four bytes of every packet. WireGuard uses three bits of them for the type of a
//! message and leaves the rest zero, so a route costs no byte of the MTU.

/// Types of messages: those of WireGuard, and ours.
pub const INITIATION: u8 = 1;
pub const RESPONSE: u8 = 2;
pub const DATA: u8 = 4;
pub const CONTROL: u8 = 5;

pub const LEN: usize = 4;
/// Numbers of nodes have 21 bits.
pub const NUMBERS: u64 = 1 << 21;
/// Numbers of lanes have four bits.
pub const LANES: usize = 16;

const ONWARD: u8 = 1 << 7;
const FROM_ODD: u32 = 1 << 21;
const TO_ODD: u32 = 1 << 22;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    pub kind: u8,
    pub session: Session,
    /// Whether the receiver is asked to relay the packet.
    pub onward: bool,
    /// Destination of a packet that is to be relayed; source of any other.
    pub node: u64,
}

/// Selects the WireGuard ports of both ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Session {
    pub lane: u8,
    /// Whether the generation of the sender's key is odd, and that of the receiver's.
    pub from_odd: bool,
    pub to_odd: bool,
}

impl Session {
    /// Returns the session of an answer.
    pub fn reversed(self) -> Self {
        Self { lane: self.lane, from_odd: self.to_odd, to_odd: self.from_odd }
    }
}

impl Header {
    /// Returns the header of a packet, and the bytes after it.
    pub fn parse(packet: &[u8]) -> Option<(Self, &[u8])> {
        let ([first, a, b, c], rest) = packet.split_first_chunk::<LEN>()?;
        let bits = u32::from_le_bytes([*a, *b, *c, 0]);
        let session = Session {
            lane: first >> 3 & 15,
            from_odd: bits & FROM_ODD != 0,
            to_odd: bits & TO_ODD != 0,
        };
        let (kind, node) = (first & 7, u64::from(bits) % NUMBERS);
        let header = Self { kind, session, onward: first & ONWARD != 0, node };
        is_plausible(kind, packet.len()).then_some((header, rest))
    }

    /// Returns the type of the message in an encoded header.
    pub fn kind_in(bytes: [u8; LEN]) -> u8 {
        bytes[0] & 7
    }

    pub fn to_bytes(self) -> [u8; LEN] {
        let Session { lane, from_odd, to_odd } = self.session;
        let first = self.kind | (lane & 15) << 3 | if self.onward { ONWARD } else { 0 };
        let odd = u32::from(from_odd) * FROM_ODD + u32::from(to_odd) * TO_ODD;
        let [a, b, c, _] = ((self.node % NUMBERS) as u32 | odd).to_le_bytes();
        [first, a, b, c]
    }
}

/// Returns whether a message of a type can have this length.
fn is_plausible(kind: u8, length: usize) -> bool {
    matches!((kind, length), (1, 148) | (2, 92) | (3, 64) | (DATA, 32..=65_507) | (CONTROL, ..=256))
}
