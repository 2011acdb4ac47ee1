//! Positions of the parts of a resource record in a message (RFC 1035 section 3.2.1).

use std::net::IpAddr;
use std::ops::Range;

use super::{ANSWER_COUNT, HEADER, name, rtype, u16_at, u32_at};

/// The DO bit inside the TTL field of an OPT record (RFC 6891 section 6.1.4).
pub const DNSSEC_OK: u32 = 0x8000;
/// Length of the fields between the owner's name and the data: type, class, TTL, length.
const FIXED: usize = 10;
const TTL: usize = 4;
/// Length of an option's code and length (RFC 6891 section 6.1.2).
const OPTION_HEADER: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub rtype: u16,
    pub class: u16,
    pub ttl: u32,
    /// Position of the TTL, to reduce it in place.
    pub ttl_at: usize,
    /// Position of the data.
    pub data: Range<usize>,
}

pub fn at(message: &[u8], start: usize) -> Option<Record> {
    let fixed = name::end(message, start)?;
    let data = fixed + FIXED;
    let length = usize::from(u16_at(message, fixed + FIXED - 2)?);
    (data + length <= message.len()).then_some(())?;
    Some(Record {
        rtype: u16_at(message, fixed)?,
        class: u16_at(message, fixed + 2)?,
        ttl: u32_at(message, fixed + TTL)?,
        ttl_at: fixed + TTL,
        data: data..data + length,
    })
}

/// Returns the addresses among the answers of a reply, whatever aliases lead to them.
pub fn addresses(reply: &[u8]) -> Vec<IpAddr> {
    // The type and class of the question take four bytes.
    let first = name::end(reply, HEADER).and_then(|end| at(reply, end + 4));
    let answers = std::iter::successors(first, |last| at(reply, last.data.end));
    let address = |it: Record| match it.rtype {
        rtype::A => <[u8; 4]>::try_from(&reply[it.data]).ok().map(IpAddr::from),
        rtype::AAAA => <[u8; 16]>::try_from(&reply[it.data]).ok().map(IpAddr::from),
        _ => None,
    };
    answers.take(u16_at(reply, ANSWER_COUNT).unwrap_or(0).into()).filter_map(address).collect()
}

/// Checks that the data of an OPT record consists of complete options.
pub fn check_options(mut data: &[u8]) -> Option<()> {
    while !data.is_empty() {
        let length = usize::from(u16_at(data, 2)?);
        data = data.get(OPTION_HEADER + length..)?;
    }
    Some(())
}
