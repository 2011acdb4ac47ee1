//! The hooks with which a store reads the logs and snapshots of earlier releases.

use crate::Machine;

/// The default knows only the present form.
#[derive(Clone, Debug)]
pub struct Migrations<M: Machine> {
    /// Names of fields that no longer exist, and are skipped.
    pub retired_fields: &'static [&'static str],
    /// Takes the place of [`Machine::apply`].
    pub apply: fn(&mut M, u64, &M::Proposal) -> M::Outcome,
}

impl<M: Machine> Default for Migrations<M> {
    fn default() -> Self {
        Self { retired_fields: &[], apply: M::apply }
    }
}
