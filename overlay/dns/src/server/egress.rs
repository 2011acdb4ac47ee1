//! Lets the caller decide which outside names a sandbox may resolve, and see the answers first.

use std::net::IpAddr;

use crate::answer::ForwardedQuery;
use crate::codec::{ANSWER_COUNT, Rcode, name, record, u16_at};

/// Called on the server's thread, with the key of a sandbox and a name in lower case.
pub trait Egress: std::fmt::Debug + Send + Sync {
    /// Returns whether a query may be forwarded.
    fn admits(&self, sandbox: &str, name: &str) -> bool;
    /// Returns whether a reply that has records may be sent, because its addresses are usable.
    fn answered(&self, sandbox: &str, name: &str, addresses: &[IpAddr]) -> bool;
}

/// Returns the reply to send for that of an upstream server.
pub(super) fn checked(
    egress: Option<&dyn Egress>,
    sandbox: &str,
    query: &ForwardedQuery,
    reply: Vec<u8>,
) -> Vec<u8> {
    let egress = egress.filter(|_| u16_at(&reply, ANSWER_COUNT) != Some(0));
    match egress.is_none_or(|it| {
        it.answered(sandbox, &name::text(&query.question), &record::addresses(&reply))
    }) {
        true => reply,
        false => query.reply(Rcode::ServFail),
    }
}
