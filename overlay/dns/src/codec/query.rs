//! Parses queries. The input is not trusted: messages that cannot be queries are dropped, and
//! malformed queries are answered with a header only.

use super::{HEADER, Rcode, flag, name, record, rtype, u16_at};
use crate::limits::{QUERY_RECORDS, UDP_MAX, UDP_MIN};

/// Opcodes that are refused instead of "not implemented": they exist, but not for clients of this
/// server.
const OPCODE_NOTIFY: u16 = 4;
const OPCODE_UPDATE: u16 = 5;
/// Length of type and class after the name of a question.
const QUESTION_TAIL: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query<'m> {
    pub id: u16,
    /// Flags as sent.
    pub flags: u16,
    /// Name, type and class as sent, to be repeated in the same letter case.
    pub question: &'m [u8],
    /// Name as text in lower case, without the trailing dot; empty for the root.
    pub name: String,
    pub rtype: u16,
    pub class: u16,
    pub edns: Option<Edns>,
}

/// Contents of the client's OPT record (RFC 6891 section 6.1). Options are validated and ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Edns {
    /// Largest UDP answer, between `UDP_MIN` and `UDP_MAX`.
    pub size: usize,
    /// The DO bit: the client requests DNSSEC records.
    pub dnssec: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAQuery {
    /// Not answered: too short for a header, or itself an answer, so that a reply could start a
    /// loop.
    #[error("not a query: shorter than a header, or a response")]
    Drop,
    /// Answered with a code and without the question, which may be unreadable.
    #[error("malformed query: {rcode:?}")]
    Reject { id: u16, flags: u16, rcode: Rcode },
}

pub fn parse(message: &[u8]) -> Result<Query<'_>, NotAQuery> {
    if message.len() < HEADER {
        return Err(NotAQuery::Drop);
    }
    let id = u16::from_be_bytes([message[0], message[1]]);
    let flags = u16::from_be_bytes([message[2], message[3]]);
    if flags & flag::QR != 0 {
        return Err(NotAQuery::Drop);
    }
    let reject = |rcode| NotAQuery::Reject { id, flags, rcode };
    match (flags & flag::OPCODE) >> flag::OPCODE_SHIFT {
        0 => {}
        OPCODE_NOTIFY | OPCODE_UPDATE => return Err(reject(Rcode::Refused)),
        _ => return Err(reject(Rcode::NotImp)),
    }
    body(message, id, flags).map_err(reject)
}

fn body(message: &[u8], id: u16, flags: u16) -> Result<Query<'_>, Rcode> {
    let count = |at| u16_at(message, at).map(usize::from).ok_or(Rcode::FormErr);
    let (questions, answers, authority, additional) = (count(4)?, count(6)?, count(8)?, count(10)?);
    if questions != 1 || answers != 0 || authority + additional > QUERY_RECORDS {
        return Err(Rcode::FormErr);
    }
    let name_end = name::plain_end(message, HEADER).ok_or(Rcode::FormErr)?;
    let end = name_end + QUESTION_TAIL;
    let question = message.get(HEADER..end).ok_or(Rcode::FormErr)?;
    let rtype = u16_at(message, name_end).ok_or(Rcode::FormErr)?;
    let class = u16_at(message, name_end + 2).ok_or(Rcode::FormErr)?;
    let edns = records(message, end, authority, additional, rtype)?;
    let name = name::text(&message[HEADER..name_end]);
    Ok(Query { id, flags, question, name, rtype, class, edns })
}

/// Checks that records follow the question, up to the end of the message.
fn records(
    message: &[u8],
    mut at: usize,
    authority: usize,
    additional: usize,
    rtype: u16,
) -> Result<Option<Edns>, Rcode> {
    let (mut edns, mut version) = (None, 0);
    for index in 0..authority + additional {
        let found = record::at(message, at).ok_or(Rcode::FormErr)?;
        // Only an incremental transfer has a record in the authority section: its serial.
        if index < authority && rtype != rtype::IXFR {
            return Err(Rcode::FormErr);
        }
        if found.rtype == rtype::OPT {
            if index < authority || edns.is_some() || message[at] != 0 {
                return Err(Rcode::FormErr);
            }
            record::check_options(&message[found.data.clone()]).ok_or(Rcode::FormErr)?;
            version = (found.ttl >> 16) & 0xff;
            edns = Some(Edns {
                size: usize::from(found.class).clamp(UDP_MIN, UDP_MAX),
                dnssec: found.ttl & record::DNSSEC_OK != 0,
            });
        }
        at = found.data.end;
    }
    match (at == message.len(), version) {
        (false, _) => Err(Rcode::FormErr),
        (true, 0) => Ok(edns),
        (true, _) => Err(Rcode::BadVers),
    }
}
