//! Fencing of stores that must not take part in the cluster.
//!
//! Raft is only safe if a store never loses data. A store that was wiped, restored from an older
//! image, or copied does not know that, and could still help to elect a leader that lacks committed
//! entries. So every message identifies the sender's store, and a manager that has seen a newer
//! state of that store refuses the message before it reaches the Raft library.
//!
//! There are three checks, from strict to best effort:
//! - the **incarnation**, drawn once when a store is created and recorded in the replicated
//!   membership: a wiped store has another one;
//! - the **generation**, incremented at every start, with a random nonce: a restored or copied
//!   store starts with a number that was already used;
//! - the **high-water mark** ([`HighWaterMark`]), which only grows: a store that was restored
//!   within one run has a lower one than before.
//!
//! The peers remember the last two on disk and pass them on with every message. If all peers have
//! lost them, the cluster cannot detect the problem.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub use super::high_water_mark::HighWaterMark;

/// Random identifier of a store, drawn when it is created.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Incarnation(pub u64);

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a storage incarnation: expected {INCARNATION_DIGITS} hex digits")]
pub struct ParseIncarnationError {
    pub text: String,
}

const INCARNATION_DIGITS: usize = 16;

impl FromStr for Incarnation {
    type Err = ParseIncarnationError;

    fn from_str(text: &str) -> Result<Self, ParseIncarnationError> {
        let wrong = || ParseIncarnationError { text: text.to_owned() };
        let digits = text.bytes().all(|digit| digit.is_ascii_hexdigit());
        if text.len() != INCARNATION_DIGITS || !digits {
            return Err(wrong());
        }
        u64::from_str_radix(text, 16).map(Incarnation).map_err(|_| wrong())
    }
}

/// One start of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Boot {
    pub incarnation: Incarnation,
    /// Number of starts of this store.
    pub generation: u64,
    /// Random number that distinguishes two starts with the same generation.
    pub nonce: u64,
}

/// The latest known start of a store, and its highest mark.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Known {
    pub boot: Boot,
    pub mark: HighWaterMark,
}

/// Instructions to give a manager a new store.
const REPLACE: &str = "on another manager: weft node demote NODE, then weft node promote NODE";

/// Reasons for refusing a message before it reaches the Raft library.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("the message is for cluster {got}, this manager belongs to {own}")]
    WrongCluster { own: String, got: String },
    #[error("the message is for manager {got}, this is manager {own}")]
    WrongTarget { own: u64, got: u64 },
    #[error(
        "the message claims to be from manager {claimed}, but the connection belongs to manager {proved}"
    )]
    WrongSender { claimed: u64, proved: u64 },
    #[error(
        "storage incarnation of manager {number} changed: expected {expected}, found \
         {shown}; its store was wiped or replaced; {REPLACE}"
    )]
    IncarnationChanged { number: u64, expected: Incarnation, shown: Incarnation },
    #[error(
        "manager {number} started from an old store: start {newest} was already seen, this is start \
         {shown}; its store was restored or copied; {REPLACE}"
    )]
    OldStart { number: u64, newest: u64, shown: u64 },
    #[error(
        "two processes run as manager {number} (start {generation}); its store was copied: stop \
         one; {REPLACE}"
    )]
    Copied { number: u64, generation: u64 },
    #[error(
        "manager {number} has lost log entries: it had term {} index {}, and now has term {} index {}; \
         its store was rolled back; {REPLACE}",
        .known.term, .known.index, .shown.term, .shown.index
    )]
    RolledBack { number: u64, known: HighWaterMark, shown: HighWaterMark },
    #[error(
        "the cluster was recovered without manager {number}, which becomes a worker; the managers are group {group}"
    )]
    Superseded { number: u64, group: String },
    #[error("the message cannot be decoded: {reason}")]
    Unreadable { reason: String },
    #[error("the message has a command that this version does not support: {reason}")]
    UnknownCommand { reason: String },
    #[error("snapshot piece out of order: offset {got}, expected {have}")]
    OutOfOrder { have: u64, got: u64 },
    #[error("the snapshot has {size} bytes, limit {limit}")]
    SnapshotTooBig { size: u64, limit: u64 },
    #[error("the disk of manager {number} is full: {free} bytes left")]
    NoRoom { number: u64, free: u64 },
    #[error("the store has stopped: {reason}")]
    Stopped { reason: String },
}

impl Refusal {
    /// Returns whether the store of manager `number` must be excluded permanently.
    pub fn condemns(&self, number: u64) -> bool {
        match self {
            Refusal::IncarnationChanged { number: n, .. }
            | Refusal::OldStart { number: n, .. }
            | Refusal::Copied { number: n, .. }
            | Refusal::RolledBack { number: n, .. }
            | Refusal::Superseded { number: n, .. } => *n == number,
            Refusal::WrongCluster { .. }
            | Refusal::WrongTarget { .. }
            | Refusal::WrongSender { .. }
            | Refusal::Unreadable { .. }
            | Refusal::UnknownCommand { .. }
            | Refusal::OutOfOrder { .. }
            | Refusal::SnapshotTooBig { .. }
            | Refusal::NoRoom { .. }
            | Refusal::Stopped { .. } => false,
        }
    }
}

/// Compares what a store sends with what is known of it.
///
/// # Errors
/// The refusal, if the store has gone back. An equal or newer state is accepted.
pub fn compare(number: u64, known: &Known, shown: &Known) -> Result<(), Refusal> {
    let (old, new) = (known.boot, shown.boot);
    if old.incarnation != new.incarnation {
        return Err(Refusal::IncarnationChanged {
            number,
            expected: old.incarnation,
            shown: new.incarnation,
        });
    }
    if new.generation < old.generation {
        return Err(Refusal::OldStart { number, newest: old.generation, shown: new.generation });
    }
    if new.generation == old.generation && new.nonce != old.nonce {
        return Err(Refusal::Copied { number, generation: new.generation });
    }
    // Messages of one start can be reordered; only a new start has read the disk again.
    if new.generation > old.generation && shown.mark < known.mark {
        return Err(Refusal::RolledBack { number, known: known.mark, shown: shown.mark });
    }
    Ok(())
}

/// Latest known state of the other managers' stores.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fence {
    known: BTreeMap<u64, Known>,
}

/// Maximum number of managers to remember. Far above any realistic cluster, it limits what a
/// misbehaving peer can make us store.
pub const MAX_REMEMBERED: usize = 64;

impl Fence {
    /// Returns what is known of manager `number`.
    pub fn known(&self, number: u64) -> Option<Known> {
        self.known.get(&number).copied()
    }

    /// Returns what is known of all managers.
    pub fn all(&self) -> &BTreeMap<u64, Known> {
        &self.known
    }

    /// Checks a message of manager `number` with the state `shown`, and remembers it. `expected` is
    /// the incarnation in the membership, if the manager is a member.
    ///
    /// # Errors
    /// The refusal; nothing is remembered then.
    pub fn admit(
        &mut self,
        number: u64,
        shown: Known,
        expected: Option<Incarnation>,
    ) -> Result<(), Refusal> {
        if let Some(expected) = expected.filter(|expected| *expected != shown.boot.incarnation) {
            return Err(Refusal::IncarnationChanged {
                number,
                expected,
                shown: shown.boot.incarnation,
            });
        }
        if let Some(known) = self.current(number, expected) {
            compare(number, &known, &shown)?;
        }
        self.remember(number, shown, expected);
        Ok(())
    }

    /// Merges what another manager remembers. Only newer data that agrees with the membership is
    /// used; information from third parties never refuses a store by itself.
    pub fn hear(&mut self, number: u64, told: Known, expected: Option<Incarnation>) {
        if expected != Some(told.boot.incarnation) {
            return;
        }
        let better = match self.current(number, expected) {
            None => true,
            // Within one start the marks grow; a new start begins where the old one ended.
            Some(known) => compare(number, &known, &told).is_ok(),
        };
        if better {
            self.remember(number, told, expected);
        }
    }

    /// Returns what is known of the store in the membership. If the manager has a new store, the
    /// data of the old one is ignored.
    fn current(&self, number: u64, expected: Option<Incarnation>) -> Option<Known> {
        let known = self.known(number)?;
        match expected {
            Some(expected) if expected != known.boot.incarnation => None,
            Some(_) | None => Some(known),
        }
    }

    fn remember(&mut self, number: u64, shown: Known, expected: Option<Incarnation>) {
        let mark = self.current(number, expected).map_or(shown.mark, |k| k.mark.max(shown.mark));
        if self.known.len() < MAX_REMEMBERED || self.known.contains_key(&number) {
            self.known.insert(number, Known { boot: shown.boot, mark });
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const STORE: Incarnation = Incarnation(0xa);

    fn shown(
        incarnation: Incarnation,
        generation: u64,
        nonce: u64,
        term: u64,
        index: u64,
    ) -> Known {
        Known { boot: Boot { incarnation, generation, nonce }, mark: HighWaterMark { term, index } }
    }

    fn fence() -> Fence {
        let mut fence = Fence::default();
        assert_eq!(fence.admit(2, shown(STORE, 5, 77, 3, 40), Some(STORE)), Ok(()));
        fence
    }

    #[test]
    fn stores_that_went_back_are_refused() {
        use Refusal::{Copied, IncarnationChanged, OldStart, RolledBack};
        let wiped = Incarnation(0xb);
        let mark = |term, index| HighWaterMark { term, index };
        let table = [
            ("same start, further", shown(STORE, 5, 77, 3, 41), Ok(())),
            ("same start, an older message", shown(STORE, 5, 77, 3, 39), Ok(())),
            ("next start, same log", shown(STORE, 6, 78, 3, 40), Ok(())),
            ("next start, next term", shown(STORE, 6, 78, 4, 0), Ok(())),
            (
                "wiped",
                shown(wiped, 1, 1, 0, 0),
                Err(IncarnationChanged { number: 2, expected: STORE, shown: wiped }),
            ),
            (
                "an image from before a start",
                shown(STORE, 4, 9, 3, 40),
                Err(OldStart { number: 2, newest: 5, shown: 4 }),
            ),
            ("a copy", shown(STORE, 5, 9, 3, 40), Err(Copied { number: 2, generation: 5 })),
            (
                "an image from within the start",
                shown(STORE, 6, 9, 3, 39),
                Err(RolledBack { number: 2, known: mark(3, 40), shown: mark(3, 39) }),
            ),
            (
                "a lost vote",
                shown(STORE, 6, 9, 2, 99),
                Err(RolledBack { number: 2, known: mark(3, 40), shown: mark(2, 99) }),
            ),
        ];
        for (name, shown, verdict) in table {
            let mut fence = fence();
            assert_eq!(fence.admit(2, shown, Some(STORE)), verdict, "{name}");
            if verdict.is_err() {
                assert_eq!(fence, self::fence(), "{name}: a refused message leaves no trace");
            }
        }
    }

    #[test]
    fn a_replaced_manager_starts_afresh() {
        let new = Incarnation(0xc);
        let mut fence = fence();
        assert_eq!(fence.admit(2, shown(new, 1, 1, 0, 0), Some(new)), Ok(()));
        assert!(fence.admit(2, shown(STORE, 9, 1, 9, 9), Some(new)).is_err());
    }

    #[test]
    fn third_party_information_only_adds() {
        let mut fence = fence();
        fence.hear(2, shown(STORE, 4, 1, 1, 1), Some(STORE));
        assert_eq!(fence, self::fence(), "older hearsay");
        fence.hear(2, shown(Incarnation(9), 9, 1, 9, 9), Some(STORE));
        assert_eq!(fence, self::fence(), "hearsay of a store the membership does not know");
        fence.hear(2, shown(STORE, 5, 77, 3, 50), Some(STORE));
        assert_eq!(fence.known(2).map(|k| k.mark.index), Some(50));
    }

    #[test]
    fn memory_is_bounded() {
        let mut fence = Fence::default();
        for number in 0..1000 {
            let _ = fence.admit(number, shown(STORE, 1, 1, 1, 1), None);
        }
        assert_eq!(fence.all().len(), MAX_REMEMBERED);
    }

    proptest! {
        #[test]
        fn incarnations_round_trip(bits: u64) {
            let incarnation = Incarnation(bits);
            prop_assert_eq!(incarnation.to_string().parse(), Ok(incarnation));
        }

        #[test]
        fn other_text_is_not_an_incarnation(text in "[+0-9a-g]{0,18}") {
            if let Ok(incarnation) = text.parse::<Incarnation>() {
                prop_assert_eq!(incarnation.to_string(), text);
            }
        }

        // An intact store is never refused, even if messages are lost or reordered.
        #[test]
        fn an_intact_store_is_never_refused(
            steps in prop::collection::vec((0_u8..4, 1_u64..5), 1..40),
            heard: u64,
        ) {
            let mut own = shown(STORE, 1, 1, 1, 0);
            let mut fence = Fence::default();
            for (n, (what, by)) in steps.iter().enumerate() {
                match what {
                    0 => own.mark.index += by,
                    1 => own.mark = HighWaterMark { term: own.mark.term + by, index: 0 },
                    2 => {
                        own.boot.generation += by;
                        own.boot.nonce += 1;
                    }
                    _ => {}
                }
                // Some messages never arrive.
                if heard >> (n % 64) & 1 == 1 {
                    prop_assert_eq!(fence.admit(2, own, Some(STORE)), Ok(()));
                }
            }
        }
    }
}
