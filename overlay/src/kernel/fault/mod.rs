//! Delay, loss, rate limits and partitions for the packets of one network namespace.
//!
//! Each fault has a table of its own ([`table`]), whose [`rules`] drop packets or send them to a
//! delay [`line`]. A packet passes the tables of all faults in turn, so their delays add up. The
//! rules match only while an element with a timeout exists, and packets bypass a line that nobody
//! reads, so no fault outlasts its time, whatever happens to this process.

mod line;
mod rules;
mod schedule;
mod table;

use std::ops::Add;
use std::time::Instant;

pub use weft_model::fault::{Cut, Effect, Loss, Rate};

use self::line::Line;
pub use self::rules::{Flow, Hook, Match};
pub use self::schedule::Pacer;
use self::table::Table;
pub use self::table::sweep;
use super::KernelError;

/// Numbers of packets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    pub delayed: u64,
    /// Dropped by a partition or by loss.
    pub dropped: u64,
    /// Dropped because the delay line was full.
    pub overflowed: u64,
}

impl Add for Counters {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            delayed: self.delayed + other.delayed,
            dropped: self.dropped + other.dropped,
            overflowed: self.overflowed + other.overflowed,
        }
    }
}

/// The direction in which a router forwards a packet through one of its interfaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crossing {
    In,
    Out,
}

/// One effect in one namespace. Dropping the value ends it.
#[derive(Debug)]
pub struct Impairment {
    table: Table,
    line: Option<Line>,
}

impl Impairment {
    /// Applies an effect to the packets that the calling thread's namespace forwards through an
    /// interface. Each impairment of a namespace needs another `number`.
    pub fn on_forwarded(
        number: u16,
        interface: &str,
        crossing: Crossing,
        effect: Effect,
    ) -> Result<Self, KernelError> {
        let mut impairment = Self::open(number.into(), effect, Pacer::default())?;
        let matches = vec![Match::Interface(crossing, interface.to_owned())];
        impairment.select(&[Flow { hook: Hook::Forward, matches }], None)?;
        Ok(impairment)
    }

    /// Prepares an effect in the calling thread's namespace, for no packets yet. Impairments with
    /// clones of one `pacer` share their rate.
    pub fn open(number: u64, effect: Effect, pacer: Pacer) -> Result<Self, KernelError> {
        let queue = line::is_needed(&effect).then(|| line::queue_number(number));
        let line = queue.map(|queue| Line::start(queue, effect, pacer)).transpose()?;
        Ok(Self { table: Table::open(number, effect, queue)?, line })
    }

    /// Applies the effect to these flows instead of the former ones, until `end` or without one.
    pub fn select(&mut self, flows: &[Flow], end: Option<Instant>) -> Result<(), KernelError> {
        self.table.write(flows, end)
    }

    pub fn counters(&mut self) -> Result<Counters, KernelError> {
        let held = self.line.as_ref().map(Line::counters).unwrap_or_default();
        Ok(Counters { dropped: self.table.dropped()?, ..held })
    }
}

impl Drop for Impairment {
    fn drop(&mut self) {
        // The kernel drops queued packets when a hook goes, so they are let through first.
        let emptied = self.table.write(&[], None);
        self.line = None;
        if let Err(error) = self.table.delete().and(emptied) {
            tracing::warn!(%error, "failed to remove the table of a fault");
        }
    }
}
