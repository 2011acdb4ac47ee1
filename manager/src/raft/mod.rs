//! The replicated store, built on the Raft library.
//!
//! **Architecture invariant:** only this directory uses `openraft` and `raft-log`. The rest of the
//! program uses [`crate::store`].
//!
//! Reading order: `types` (type parameters of the library), `runtime` (seeded randomness), `codec`
//! (encoding with a checksum), `files` and `log` (storage), `identity` and `fence` (who may take
//! part), `machine` and `snapshot` (the state and its snapshots), `wire` (messages), `context`
//! (state shared by all messages), `network` (sending) and `inbox` (receiving), `decoded`,
//! `disk_space`, `batches` (group commit), `parts`, `engine`, `members` and `supervise` (the running
//! store), `recover`.

mod assembly;
mod batches;
pub(crate) mod codec;
pub(crate) mod context;
mod decoded;
pub(crate) mod disk_space;
pub(crate) mod engine;
mod errors;
pub(crate) mod fence;
pub(crate) mod files;
pub mod fuzzing;
pub(crate) mod high_water_mark;
pub(crate) mod identity;
pub(crate) mod inbox;
pub(crate) mod log;
pub(crate) mod machine;
mod members;
pub(crate) mod network;
mod parts;
pub(crate) mod recover;
pub(crate) mod runtime;
pub(crate) mod snapshot;
mod supervise;
pub(crate) mod types;
pub(crate) mod wire;

#[cfg(test)]
mod suite;
