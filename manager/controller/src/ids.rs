//! Sources of new identifiers.
//!
//! Every function that creates objects takes a source as an argument, so that a test or simulation
//! with a fixed seed creates the same identifiers every time.

use rand::{Rng as _, SeedableRng as _, rngs::StdRng};

pub trait IdSource: Send {
    /// Returns 32 bytes that were never returned before.
    fn bytes(&mut self) -> [u8; 32];
}

/// Bytes from a seeded cryptographic generator.
#[derive(Debug)]
pub struct SeededIds(StdRng);

impl SeededIds {
    /// Creates a source; the same seed gives the same sequence.
    pub fn new(seed: [u8; 32]) -> Self {
        Self(StdRng::from_seed(seed))
    }
}

impl IdSource for SeededIds {
    fn bytes(&mut self) -> [u8; 32] {
        let mut bytes = [0; 32];
        self.0.fill_bytes(&mut bytes);
        weft_model::id::with_letter(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_short_id_is_a_number() {
        let mut ids = SeededIds::new([1; 32]);
        let mut names = (0..5000).map(|_| weft_model::TaskId::from_bytes(ids.bytes()).short());
        assert_eq!(names.find(|name| name.parse::<u64>().is_ok()), None);
    }

    #[test]
    fn a_seed_determines_the_sequence_and_ids_are_unique() {
        let (mut one, mut same, mut other) =
            (SeededIds::new([1; 32]), SeededIds::new([1; 32]), SeededIds::new([2; 32]));
        let first: Vec<_> = (0..100).map(|_| one.bytes()).collect();
        assert_eq!(first, (0..100).map(|_| same.bytes()).collect::<Vec<_>>());
        assert_ne!(first[0], other.bytes());
        let distinct: std::collections::BTreeSet<_> = first.iter().collect();
        assert_eq!(distinct.len(), first.len());
    }
}
