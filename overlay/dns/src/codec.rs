//! The DNS message format, as far as a resolver for stub clients needs it (RFC 1035 section 4, RFC
//! 6891). Hand-written because every query passes through it: no allocation per record, and the
//! reply reuses the bytes of the question. The tests compare it with an independent parser.

pub mod name;
pub mod query;
pub mod record;
pub mod reply;

/// Length of the fixed header.
pub const HEADER: usize = 12;
/// Position of the number of answers in a message.
pub const ANSWER_COUNT: usize = 6;
pub const CLASS_IN: u16 = 1;

/// Record types used in this crate (IANA "Domain Name System (DNS) Parameters").
pub mod rtype {
    pub const A: u16 = 1;
    pub const SOA: u16 = 6;
    pub const PTR: u16 = 12;
    pub const HINFO: u16 = 13;
    pub const AAAA: u16 = 28;
    pub const SRV: u16 = 33;
    pub const OPT: u16 = 41;
    /// First of the types that only exist in questions or transaction signatures: TKEY, TSIG, IXFR,
    /// AXFR, MAILB, MAILA.
    pub const META_FIRST: u16 = 249;
    pub const META_LAST: u16 = 254;
    pub const IXFR: u16 = 251;
    pub const ANY: u16 = 255;
}

/// Response codes (RFC 1035 section 4.1.1, RFC 6891 section 9).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub enum Rcode {
    NoError = 0,
    FormErr = 1,
    ServFail = 2,
    NxDomain = 3,
    NotImp = 4,
    Refused = 5,
    /// The upper bits of this code are in the OPT record.
    BadVers = 16,
}

/// Returns the 16-bit number at `at`, if the message is long enough.
pub fn u16_at(message: &[u8], at: usize) -> Option<u16> {
    let bytes = message.get(at..at.checked_add(2)?)?;
    Some(u16::from_be_bytes([bytes[0], bytes[1]]))
}

/// Returns the 32-bit number at `at`, if the message is long enough.
pub fn u32_at(message: &[u8], at: usize) -> Option<u32> {
    Some((u32::from(u16_at(message, at)?) << 16) | u32::from(u16_at(message, at.checked_add(2)?)?))
}

/// Bits of the second header word (RFC 1035 section 4.1.1, RFC 4035 section 3.2).
pub mod flag {
    pub const QR: u16 = 0x8000;
    pub const OPCODE: u16 = 0x7800;
    pub const OPCODE_SHIFT: u32 = 11;
    pub const TC: u16 = 0x0200;
    pub const RD: u16 = 0x0100;
    pub const RA: u16 = 0x0080;
    pub const AD: u16 = 0x0020;
    pub const CD: u16 = 0x0010;
    pub const RCODE: u16 = 0x000f;
}
