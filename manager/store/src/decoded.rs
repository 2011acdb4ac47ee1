//! Proposals that a follower has decoded to check them, kept so that it does not decode them again
//! to apply them.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;

/// Maximum size of the encoded proposals. The oldest are dropped first.
const BYTES_MAX: usize = 1024 * 1024;

#[derive(Debug)]
pub(crate) struct Decoded<P>(Mutex<Kept<P>>);

/// Index, encoded and decoded form of each proposal, in the order of their arrival.
#[derive(Debug)]
struct Kept<P> {
    proposals: VecDeque<(u64, Bytes, P)>,
    bytes: usize,
}

impl<P> Default for Decoded<P> {
    fn default() -> Self {
        Self(Mutex::new(Kept { proposals: VecDeque::new(), bytes: 0 }))
    }
}

impl<P> Decoded<P> {
    pub(crate) fn keep(&self, index: u64, encoded: Bytes, proposal: P) {
        let mut kept = self.0.lock();
        kept.bytes += encoded.len();
        kept.proposals.push_back((index, encoded, proposal));
        while kept.bytes > BYTES_MAX && kept.pop_up_to(u64::MAX).is_some() {}
    }

    /// Returns the proposal at `index` and drops those before it. The bytes are compared, because
    /// another leader may have replaced the entry.
    pub(crate) fn take(&self, index: u64, encoded: &Bytes) -> Option<P> {
        let mut kept = self.0.lock();
        let mut earlier = std::iter::from_fn(|| kept.pop_up_to(index));
        earlier.find(|(at, bytes, _)| *at == index && bytes == encoded).map(|(.., it)| it)
    }
}

impl<P> Kept<P> {
    fn pop_up_to(&mut self, index: u64) -> Option<(u64, Bytes, P)> {
        self.proposals.front().filter(|(at, ..)| *at <= index)?;
        self.proposals.pop_front().inspect(|(_, encoded, _)| self.bytes -= encoded.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_entry_is_not_returned() {
        let decoded = Decoded::default();
        for (index, text) in [(1, "a"), (2, "old"), (3, "b")] {
            decoded.keep(index, text.into(), text);
        }
        assert_eq!(decoded.take(2, &"new".into()), None);
        assert_eq!(decoded.take(3, &"b".into()), Some("b"));
        assert_eq!(decoded.0.lock().bytes, 0);
    }

    #[test]
    fn the_oldest_proposals_are_dropped_at_the_limit() {
        let (decoded, half) = (Decoded::default(), Bytes::from(vec![0; BYTES_MAX / 2]));
        (1..=3).for_each(|index| decoded.keep(index, half.clone(), index));
        assert_eq!([1, 2, 3].map(|index| decoded.take(index, &half)), [None, Some(2), Some(3)]);
    }
}
