//! Answer of an upstream server, checked and reduced to the parts that a client gets: header,
//! question, answers, authority. The additional section is removed, including the server's OPT
//! record. This breaks no compressed name, because none may reach beyond its own record.

use std::ops::Range;
use std::time::Duration;

use crate::answer::ForwardedQuery;
use crate::codec::record::{self, Record};
use crate::codec::{HEADER, Rcode, flag, name, reply, rtype, u16_at, u32_at};
use crate::limits::{CACHE_NEGATIVE_TTL, CACHE_TTL, REPLY_RECORDS};

/// TTLs with the upper bit set mean zero (RFC 2181 section 8).
const TTL_MAX: u32 = i32::MAX as u32;
/// Length of the numbers after the two names of a SOA record; the last four bytes are the TTL of
/// negative answers (RFC 2308 section 4).
const SOA_NUMBERS: usize = 20;
/// Types whose data is, or begins with, a name that may be compressed (RFC 3597 section 4).
const NS: u16 = 2;
const CNAME: u16 = 5;
const MX: u16 = 15;
const DNAME: u16 = 39;

/// An answer that is valid for any client with the same question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Relay {
    bytes: Vec<u8>,
    records: Vec<RecordPosition>,
    /// Number of answer records in `records`; the others are of the authority section.
    answers: usize,
    /// Time for which it may be cached; `None` if not at all.
    pub(super) keep: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RecordPosition {
    ttl_at: usize,
    end: usize,
}

impl Relay {
    /// Parses a reply; `None` if it is malformed. Its header and question have already been
    /// compared with the query.
    pub(super) fn new(message: &[u8], question: usize) -> Option<Self> {
        let count = |at| u16_at(message, at).map(usize::from);
        let (answers, authority) = (count(6)?, count(8)?);
        if answers + authority > REPLY_RECORDS {
            return None;
        }
        let (mut at, mut records) = (HEADER + question, Vec::new());
        for _ in 0..answers + authority {
            let record = record::at(message, at)?;
            let end = record.data.end;
            records.push(record);
            check_names(message, at, &records)?;
            at = end;
        }
        let keep = keep(message, &records[..answers], &records[answers..]);
        let mut bytes = message[..at].to_vec();
        bytes[HEADER - 2..HEADER].fill(0);
        for record in &records {
            let ttl = clamped(record.ttl).to_be_bytes();
            bytes[record.ttl_at..record.ttl_at + 4].copy_from_slice(&ttl);
        }
        let place =
            |record: &Record| RecordPosition { ttl_at: record.ttl_at, end: record.data.end };
        Some(Self { bytes, records: records.iter().map(place).collect(), answers, keep })
    }

    /// Returns whether it says that the name does not exist.
    pub(super) fn is_denial(&self) -> bool {
        u16_at(&self.bytes, 2).unwrap_or_default() & flag::RCODE == Rcode::NxDomain as u16
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the reply to one client: with its ID, its letter case, our OPT record if it sent
    /// one, the TTLs reduced by the age in seconds, and as many records as fit.
    pub(super) fn reply(&self, external: &ForwardedQuery, age: u32) -> Vec<u8> {
        let from_server = flag::QR | flag::AD | flag::TC | flag::RCODE;
        let from_client = flag::RD | flag::CD;
        let said = u16_at(&self.bytes, 2).unwrap_or_default();
        let mut flags = (said & from_server) | (external.flags & from_client) | flag::RA;
        let opt = if external.edns.is_some() { reply::OPT } else { 0 };
        let (answers, authority, is_whole) = self.fitting(external.limit - opt);
        if !is_whole {
            flags |= flag::TC;
        }
        let records = &self.records[..answers + authority];
        let question = HEADER..HEADER + external.question.len();
        let end = records.last().map_or(question.end, |last| last.end);
        let mut out = Vec::with_capacity(end + opt);
        out.extend_from_slice(&self.bytes[..end]);
        let counts = [external.id, flags, 1, answers as u16, authority as u16, 0];
        let (fields, _) = out.as_chunks_mut();
        for (field, count) in fields.iter_mut().zip(counts) {
            *field = count.to_be_bytes();
        }
        out[question].copy_from_slice(&external.question);
        for &RecordPosition { ttl_at: at, .. } in records {
            let ttl = u32_at(&out, at).unwrap_or_default().saturating_sub(age);
            out[at..at + 4].copy_from_slice(&ttl.to_be_bytes());
        }
        if let Some(edns) = external.edns {
            reply::push_opt(&mut out, Rcode::NoError, edns.dnssec);
            out[HEADER - 1] = 1;
        }
        out
    }

    /// Returns how many answers and how many other records fit into `limit` bytes, and whether the
    /// reply is truncated: missing authority records beside an answer do not count (RFC 2181
    /// section 9).
    fn fitting(&self, limit: usize) -> (usize, usize, bool) {
        let fit = self.records.partition_point(|record| record.end <= limit);
        match fit {
            all if all == self.records.len() => (self.answers, all - self.answers, true),
            some if some >= self.answers => (self.answers, 0, self.answers > 0),
            some => (some, 0, false),
        }
    }
}

fn clamped(ttl: u32) -> u32 {
    if ttl > TTL_MAX { 0 } else { ttl.min(CACHE_TTL) }
}

/// Checks the names of the last of `records`, which begins at `owner`, so that no broken pointer
/// reaches a client's library (RFC 9267).
fn check_names(message: &[u8], owner: usize, records: &[Record]) -> Option<()> {
    let record = records.last()?;
    let name_end = |start| name::end_within(message, start, |piece| is_kept(piece, records));
    name_end(owner)?;
    let start = record.data.start;
    let end = match record.rtype {
        NS | CNAME | DNAME | rtype::PTR => name_end(start)?,
        MX => name_end(start + 2)?,
        rtype::SOA => name_end(name_end(start)?)? + SOA_NUMBERS,
        // Unknown types have no compressed names.
        _ => record.data.end,
    };
    (end == record.data.end).then_some(())
}

/// Returns whether a client that gets the last of `records` also gets these bytes unchanged. Later
/// records may be left out, and TTLs are rewritten.
fn is_kept(bytes: Range<usize>, records: &[Record]) -> bool {
    let earlier = records.partition_point(|record| record.ttl_at + 4 <= bytes.start);
    let has_ttl = records.get(earlier).is_some_and(|next| next.ttl_at < bytes.end);
    !has_ttl && records.last().is_some_and(|last| bytes.end <= last.data.end)
}

/// Returns the smallest TTL of the answers, and of the negative answer in the authority section, if
/// there is one.
fn keep(message: &[u8], answers: &[Record], authority: &[Record]) -> Option<Duration> {
    let rcode = u16_at(message, 2)? & flag::RCODE;
    let no = authority.iter().find(|record| record.rtype == rtype::SOA).and_then(|soa| {
        let minimum = u32_at(message, soa.data.end.checked_sub(4)?)?;
        Some(clamped(soa.ttl).min(clamped(minimum)).min(CACHE_NEGATIVE_TTL))
    });
    let yes = answers.iter().map(|record| clamped(record.ttl)).min();
    let seconds = match (rcode, yes, no) {
        (code, Some(yes), None) if code == Rcode::NoError as u16 => yes,
        (code, yes, Some(no))
            if code == Rcode::NoError as u16 || code == Rcode::NxDomain as u16 =>
        {
            yes.map_or(no, |yes| yes.min(no))
        }
        // Any other code is a failure of the server, or has no TTL.
        _ => 0,
    };
    (seconds > 0).then(|| Duration::from_secs(seconds.into()))
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::Message;
    use proptest::prelude::*;

    use super::*;
    use crate::codec::query::Edns;

    const QUESTION: &[u8] = b"\x03www\x07example\x03com\x00\x00\x01\x00\x01";

    fn external(limit: usize) -> ForwardedQuery {
        let edns = Some(Edns { size: limit, dnssec: true });
        ForwardedQuery { id: 7, flags: flag::RD, question: QUESTION.to_vec(), edns, limit }
    }

    fn message(counts: [u8; 3], records: &[u8]) -> Vec<u8> {
        let [answers, authority, additional] = counts;
        let mut out = vec![0, 1, 0x81, 0x80, 0, 1, 0, answers, 0, authority, 0, additional];
        out.extend(QUESTION);
        out.extend(records);
        out
    }

    /// Returns a record for the name of the question with this TTL and data.
    fn record(rtype: u8, ttl: u32, data: &[u8]) -> Vec<u8> {
        let mut out = vec![0xc0, 12, 0, rtype, 0, 1];
        out.extend(ttl.to_be_bytes());
        out.extend((data.len() as u16).to_be_bytes());
        out.extend(data);
        out
    }

    fn seconds(counts: [u8; 3], records: &[Vec<u8>]) -> u64 {
        let relay = Relay::new(&message(counts, &records.concat()), QUESTION.len()).unwrap();
        relay.keep.map_or(0, |keep| keep.as_secs())
    }

    #[test]
    fn cache_time_follows_the_ttls_and_the_soa() {
        let a = |ttl| record(1, ttl, &[1, 2, 3, 4]);
        let soa = |ttl: u32, minimum: u32| {
            let mut data = vec![0xc0, 12, 0xc0, 12];
            data.extend([0; 16]);
            data.extend(minimum.to_be_bytes());
            record(6, ttl, &data)
        };
        assert_eq!(seconds([1, 0, 0], &[a(30)]), 30);
        assert_eq!(seconds([2, 0, 0], &[a(30), a(20)]), 20);
        assert_eq!(seconds([1, 0, 0], &[a(1_000_000)]), 300);
        assert_eq!(seconds([1, 0, 0], &[a(0)]), 0);
        assert_eq!(seconds([1, 0, 0], &[a(1 << 31)]), 0);
        assert_eq!(seconds([0, 0, 0], &[]), 0);
        assert_eq!(seconds([0, 1, 0], &[soa(40, 50)]), 40);
        assert_eq!(seconds([0, 1, 0], &[soa(50, 40)]), 40);
        assert_eq!(seconds([0, 1, 0], &[soa(900, 900)]), 60);
        assert_eq!(seconds([1, 1, 0], &[record(5, 10, &[0xc0, 12]), soa(50, 40)]), 10);
    }

    #[test]
    fn names_in_record_data_are_checked() {
        let new = |rtype, data: &[u8]| {
            Relay::new(&message([1, 0, 0], &record(rtype, 60, data)), QUESTION.len())
        };
        for (rtype, data) in [(5, &[0xc0, 12][..]), (15, &[0, 1, 0xc0, 12]), (2, &[0])] {
            assert!(new(rtype, data).is_some(), "{rtype} {data:?}");
        }
        let bad =
            [(5, &[0xc0, 200][..]), (5, &[0xc0, 12, 0]), (12, &[9]), (15, &[0]), (6, &[0, 0])];
        for (rtype, data) in bad {
            assert!(new(rtype, data).is_none(), "{rtype} {data:?}");
        }
    }

    #[test]
    fn names_consist_of_bytes_that_the_client_gets_unchanged() {
        const TXT: u8 = 16;
        let ttl_at = (HEADER + QUESTION.len() + 6) as u8;
        let data_at = ttl_at + 6;
        // An alias follows a text, and points into it. The additional section ends with zeros.
        let accepts = |text: &[u8], target: u8| {
            let alias = record(5, 60, &[0xc0, target]);
            let records = [record(TXT, 1 << 16, text), alias, record(TXT, 60, &[0; 40])];
            Relay::new(&message([2, 0, 1], &records.concat()), QUESTION.len()).is_some()
        };
        assert!(accepts(b"\x01a\x00", data_at));
        assert!(!accepts(b"\x28a\x00", data_at), "a label that ends in the additional section");
        assert!(!accepts(b"\x01a\x00", ttl_at + 3), "an empty label in a TTL");

        let mut owned_by_a_ttl = record(TXT, 60, b"");
        owned_by_a_ttl[1] = ttl_at + 3;
        let records = [record(TXT, 1 << 16, b""), owned_by_a_ttl].concat();
        assert_eq!(Relay::new(&message([2, 0, 0], &records), QUESTION.len()), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(10_000))]

        /// The reply to the client is a complete message that fits, for any reply of a server.
        #[test]
        fn arbitrary_replies_cause_no_panic(
            counts in any::<[u8; 3]>().prop_map(|counts| counts.map(|count| count % 4)),
            types in prop::collection::vec((0u8..20, any::<u32>(), prop::collection::vec(any::<u8>(), 0..30)), 0..6),
            damage in prop::option::of((any::<prop::sample::Index>(), any::<u8>())),
            limit in 512usize..700,
            age in any::<u32>(),
        ) {
            let records: Vec<u8> =
                types.iter().flat_map(|(rtype, ttl, data)| record(*rtype, *ttl, data)).collect();
            let mut bytes = message(counts, &records);
            if let Some((at, value)) = damage {
                let at = QUESTION.len() + 12 + at.index(bytes.len());
                if let Some(byte) = bytes.get_mut(at) { *byte = value }
            }
            if let Some(relay) = Relay::new(&bytes, QUESTION.len()) {
                let reply = relay.reply(&external(limit), age);
                prop_assert!(reply.len() <= limit);
                prop_assert_eq!(&reply[12..12 + QUESTION.len()], QUESTION);
                // The other parser may reject the data of a type; then only the structure is
                // checked.
                if let Ok(read) = Message::from_vec(&reply) {
                    prop_assert_eq!(read.metadata.id, 7);
                    prop_assert!(read.edns.is_some() && read.additionals.is_empty());
                    prop_assert!(read.answers.iter().all(|record| record.ttl <= CACHE_TTL));
                }
            }
        }
    }
}
