//! Writes a reply into a reused buffer: header, the original question, records that point back to
//! its name, and our OPT record if the client sent one.

use std::ops::Range;

use super::query::{Edns, NotAQuery, Query};
use super::{ANSWER_COUNT, CLASS_IN, HEADER, Rcode, flag, rtype};
use crate::limits::UDP_MAX;

/// The two upper bits of a compression pointer. The others are a position in the message.
const POINTER: u16 = 0xc000;
/// A pointer to the name of the question, which always starts after the header.
const QUESTION_NAME: u16 = POINTER | HEADER as u16;
/// Length of an answer record's owner pointer, type, class, TTL and data length.
const RECORD_HEAD: usize = 12;
/// Length of an OPT record without options.
pub const OPT: usize = 11;
/// Position of the number of additional records in a message.
const ADDITIONAL_AT: usize = 10;

pub struct Reply<'b> {
    out: &'b mut Vec<u8>,
    edns: Option<Edns>,
    limit: usize,
    answers: u16,
    additional: u16,
}

impl<'b> Reply<'b> {
    /// Starts a reply of at most `limit` bytes. The AA flag stays unset: we are not the authority,
    /// and clients do not use it.
    pub fn new(query: &Query<'_>, rcode: Rcode, limit: usize, out: &'b mut Vec<u8>) -> Self {
        out.clear();
        let keep = query.flags & (flag::RD | flag::CD);
        let code = rcode as u16 & flag::RCODE;
        header(out, query.id, flag::QR | flag::RA | keep | code, 1);
        out.extend_from_slice(query.question);
        Self { out, edns: query.edns, limit, answers: 0, additional: 0 }
    }

    /// Returns how many records with data of this length still fit.
    pub fn room(&self, data: usize) -> usize {
        let opt = if self.edns.is_some() { OPT } else { 0 };
        self.limit.saturating_sub(self.out.len() + opt) / (RECORD_HEAD + data)
    }

    /// Adds a record for the name of the question. The caller has to check [`Self::room`].
    pub fn record(&mut self, rtype: u16, ttl: u32, data: &[u8]) {
        self.out.extend_from_slice(&QUESTION_NAME.to_be_bytes());
        self.after_owner(rtype, ttl, data);
        self.answers += 1;
    }

    /// Returns the length of the reply so far.
    pub fn position(&self) -> usize {
        self.out.len()
    }

    /// Adds a record to the additional section if it fits, after all answers. Its owner is the
    /// uncompressed name at these positions of the reply.
    pub fn additional(&mut self, owner: Range<usize>, rtype: u16, ttl: u32, data: &[u8]) {
        let pointer = u16::try_from(owner.start).ok().filter(|at| at & POINTER == 0);
        if self.room(data.len() + pointer.map_or(owner.len(), |_| 0)) == 0 {
            return;
        }
        match pointer {
            Some(at) => self.out.extend_from_slice(&(POINTER | at).to_be_bytes()),
            None => self.out.extend_from_within(owner),
        }
        self.after_owner(rtype, ttl, data);
        self.additional += 1;
    }

    fn after_owner(&mut self, rtype: u16, ttl: u32, data: &[u8]) {
        let length = data.len() as u16;
        self.out.extend_from_slice(&rtype.to_be_bytes());
        self.out.extend_from_slice(&CLASS_IN.to_be_bytes());
        self.out.extend_from_slice(&ttl.to_be_bytes());
        self.out.extend_from_slice(&length.to_be_bytes());
        self.out.extend_from_slice(data);
    }

    /// Sets the flag for missing records.
    pub fn truncated(&mut self) {
        self.out[2] |= (flag::TC >> 8) as u8;
    }

    /// Writes the counts and the OPT record.
    pub fn finish(self) {
        self.out[ANSWER_COUNT..ANSWER_COUNT + 2].copy_from_slice(&self.answers.to_be_bytes());
        if let Some(edns) = self.edns {
            push_opt(self.out, Rcode::NoError, edns.dnssec);
        }
        let additional = self.additional + u16::from(self.edns.is_some());
        self.out[ADDITIONAL_AT..HEADER].copy_from_slice(&additional.to_be_bytes());
    }
}

/// Writes the reply to an invalid query: a header without the question, and for BADVERS an OPT
/// record, which has the upper bits of the code. Returns false if there is no reply.
pub fn reject(error: NotAQuery, out: &mut Vec<u8>) -> bool {
    out.clear();
    let NotAQuery::Reject { id, flags, rcode } = error else { return false };
    let keep = flags & (flag::OPCODE | flag::RD | flag::CD);
    header(out, id, flag::QR | flag::RA | keep | (rcode as u16 & flag::RCODE), 0);
    if rcode == Rcode::BadVers {
        push_opt(out, rcode, false);
        out[ADDITIONAL_AT + 1] = 1;
    }
    true
}

/// Appends an OPT record with our UDP size (RFC 6891 section 6.1.3).
pub fn push_opt(out: &mut Vec<u8>, rcode: Rcode, dnssec: bool) {
    let extended = (rcode as u16 >> 4) as u8;
    let flags: u16 = if dnssec { super::record::DNSSEC_OK as u16 } else { 0 };
    out.push(0);
    out.extend_from_slice(&rtype::OPT.to_be_bytes());
    out.extend_from_slice(&(UDP_MAX as u16).to_be_bytes());
    out.extend_from_slice(&[extended, 0]);
    out.extend_from_slice(&flags.to_be_bytes());
    out.extend_from_slice(&[0, 0]);
}

/// Appends a header with this number of questions and no records.
pub fn header(out: &mut Vec<u8>, id: u16, flags: u16, questions: u16) {
    out.extend_from_slice(&id.to_be_bytes());
    out.extend_from_slice(&flags.to_be_bytes());
    out.extend_from_slice(&questions.to_be_bytes());
    out.extend_from_slice(&[0; 6]);
}
