//! Generated names of containers.

use std::{collections::BTreeSet, iter::repeat_with, sync::Arc};

use parking_lot::Mutex;
use weft_model::State;

/// Words that are combined in pairs; no word is a prefix of another.
const FIRST: [&str; 40] = [
    "amber", "bold", "brave", "bright", "calm", "clever", "crisp", "deft", "eager", "early",
    "fair", "fleet", "gentle", "glad", "golden", "grand", "happy", "hardy", "honest", "keen",
    "kind", "light", "lively", "lucid", "merry", "mild", "neat", "noble", "patient", "plain",
    "proud", "quick", "quiet", "rapid", "sharp", "silent", "steady", "swift", "warm", "wise",
];
const SECOND: [&str; 40] = [
    "bobbin", "braid", "cable", "canvas", "cord", "cotton", "denim", "fabric", "felt", "fibre",
    "fringe", "gauze", "harness", "heddle", "hemp", "jute", "knot", "lace", "linen", "loom",
    "mesh", "muslin", "needle", "nettle", "plait", "reed", "ribbon", "rope", "satin", "seam",
    "shuttle", "silk", "spindle", "stitch", "tassel", "thread", "treadle", "twill", "velvet",
    "yarn",
];

/// Names reserved for containers that are being created, so that concurrent ones differ.
#[derive(Default)]
pub(super) struct Names {
    reserved: Mutex<BTreeSet<String>>,
}

/// A name that is reserved until this is dropped.
pub(super) struct Reserved<'a> {
    names: &'a Names,
    pub name: String,
}

impl Names {
    /// Reserves a name that no container has or is about to get. `state` returns the newest state.
    pub(super) fn reserve(&self, state: impl FnOnce() -> Arc<State>) -> Reserved<'_> {
        let mut reserved = self.reserved.lock();
        // Read under the lock, so that the state has the names whose reservation has ended.
        let state = state();
        let taken = |name: &str| {
            reserved.contains(name) || state.containers().any(|other| other.spec.name == name)
        };
        let name = generate(taken);
        reserved.insert(name.clone());
        Reserved { names: self, name }
    }
}

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        self.names.reserved.lock().remove(&self.name);
    }
}

/// Returns a name of two words for which `is_taken` is false, with a number appended if needed.
fn generate(is_taken: impl Fn(&str) -> bool) -> String {
    /// Attempts before a number is appended.
    const TRIES: usize = 8;
    let draw = || {
        let word = |words: &[&'static str]| words[rand::random_range(0..words.len())];
        format!("{}_{}", word(&FIRST), word(&SECOND))
    };
    let numbered = repeat_with(draw).map(|name| format!("{name}{}", rand::random::<u16>()));
    repeat_with(draw).take(TRIES).chain(numbered).find(|name| !is_taken(name)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_get_a_number_when_all_pairs_are_taken() {
        let name = generate(|name| !name.ends_with(|c: char| c.is_ascii_digit()));
        assert!(name.contains('_') && name.ends_with(|c: char| c.is_ascii_digit()), "{name}");
        assert!(generate(|_| false).split('_').count() == 2);
    }

    #[test]
    fn concurrently_reserved_names_differ() {
        let names = Names::default();
        let pairs = FIRST.len() * SECOND.len();
        let held: Vec<_> = (0..pairs).map(|_| names.reserve(Arc::default)).collect();
        let different: BTreeSet<_> = held.iter().map(|reserved| &reserved.name).collect();
        assert_eq!(different.len(), pairs);
        drop(held);
        assert!(names.reserved.lock().is_empty());
    }
}
