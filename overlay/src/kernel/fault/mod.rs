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
use super::KernelError;
use super::netns::NetnsHandle;
use crate::dataplane::NetnsRef;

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
    /// Counters of the line, once it is closed.
    held: Counters,
    is_left: bool,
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
        let mut impairment = Self::open(None, number.into(), effect, Pacer::default())?;
        let matches = vec![Match::Interface(crossing, interface.to_owned())];
        impairment.select(&[Flow { hook: Hook::Forward, matches }], None)?;
        Ok(impairment)
    }

    /// Prepares an effect in a sandbox or in the calling thread's namespace, for no packets yet.
    /// Impairments with clones of one `pacer` share their rate.
    pub fn open(
        sandbox: Option<&NetnsRef>,
        number: u64,
        effect: Effect,
        pacer: Pacer,
    ) -> Result<Self, KernelError> {
        inside(sandbox, || {
            let queue = line::is_needed(&effect).then(|| line::queue_number(number));
            let line = queue.map(|queue| Line::start(queue, effect, pacer)).transpose()?;
            let table = Table::open(number, effect, queue)?;
            Ok(Self { table, line, held: Counters::default(), is_left: false })
        })
    }

    /// Applies the effect to these flows instead of the former ones, until `end` or without one.
    pub fn select(&mut self, flows: &[Flow], end: Option<Instant>) -> Result<(), KernelError> {
        self.table.write(flows, end)
    }

    /// Returns false if another program has removed rules.
    pub fn is_intact(&mut self) -> bool {
        self.table.is_intact()
    }

    pub fn counters(&mut self) -> Result<Counters, KernelError> {
        let held = self.line.as_ref().map_or(self.held, Line::counters);
        Ok(Counters { dropped: self.table.dropped()?, ..held })
    }

    /// Ends the effect and releases the waiting packets, but keeps the table until the value is
    /// dropped. When a hook goes, the kernel drops the packets in all queues of its namespace.
    pub fn stop(&mut self) -> Result<(), KernelError> {
        let emptied = self.table.write(&[], None);
        self.held = self.line.take().map_or(self.held, |line| line.counters());
        emptied
    }

    /// Releases the waiting packets, and leaves the rules to their timeout or to a later process.
    pub fn leave(mut self) {
        self.is_left = true;
    }
}

impl Drop for Impairment {
    fn drop(&mut self) {
        if self.is_left {
            return;
        }
        let stopped = if self.line.is_some() { self.stop() } else { Ok(()) };
        if let Err(error) = self.table.delete().and(stopped) {
            tracing::warn!(%error, "failed to remove the table of a fault");
        }
    }
}

/// Removes the tables of all faults but the `kept` ones from a sandbox, or from the calling thread's
/// namespace.
pub fn sweep(sandbox: Option<&NetnsRef>, kept: &[u64]) -> Result<(), KernelError> {
    inside(sandbox, || table::sweep(kept))
}

fn inside<T: Send>(
    sandbox: Option<&NetnsRef>,
    work: impl FnOnce() -> Result<T, KernelError> + Send,
) -> Result<T, KernelError> {
    let Some(sandbox) = sandbox else { return work() };
    let home = NetnsHandle::current()?;
    let netns = NetnsHandle::open(sandbox, &home)?;
    std::thread::scope(|scope| {
        let thread =
            std::thread::Builder::new().spawn_scoped(scope, || netns.enter(&home, work)?);
        let thread = thread.map_err(|error| KernelError::io("starting a thread", &error))?;
        thread.join().map_err(|_| KernelError::errno("a thread panicked", libc::EIO))?
    })
}
