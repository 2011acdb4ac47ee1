//! Parsers of upstream answers, for the fuzzer and its regression tests.

use super::relay::Relay;
use crate::answer::ForwardedQuery;

/// Returns the reply to a client for an upstream message that is `age` seconds old, if it is well
/// formed. Its question must already have the length of the client's.
pub fn relayed(message: &[u8], external: &ForwardedQuery, age: u32) -> Option<Vec<u8>> {
    let relay = Relay::new(message, external.question.len())?;
    Some(relay.reply(external, age))
}

/// Returns how long such a message may be cached, in seconds.
pub fn kept_for(message: &[u8], question: usize) -> Option<u64> {
    Relay::new(message, question)?.keep.map(|keep| keep.as_secs())
}
