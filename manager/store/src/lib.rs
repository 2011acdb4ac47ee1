//! The replicated store of the managers.
//!
//! [`Store::open`] returns a handle that is cheap to clone. `view` reads without waiting, `propose`
//! writes a command through the majority, `watch` signals applied entries, `leadership` tells who
//! is the leader. Only this crate uses `openraft` and `raft-log`, and none of their types is visible
//! outside.
//!
//! The state is any [`Machine`]; the daemon uses [`weft_model::State`].
//!
//! Reading order: `handle`, `types` (type parameters of the library), `runtime` (seeded
//! randomness), `codec` (encoding with a checksum), `files` and `log` (storage), `identity` and
//! `fence` (who may take part), `machine`, `migrations` and `snapshot` (the state and its snapshots), `message`
//! (messages), `context` (state shared by all messages), `network` (sending) and `inbox`
//! (receiving), `batches` (group commit), `node`, `members` and `supervise` (the running store),
//! `recover`.

#![forbid(unsafe_code)]

mod assembly;
mod batches;
pub mod codec;
mod config;
mod context;
mod decoded;
mod directory;
mod disk_space;
mod error;
mod errors;
mod fence;
mod files;
#[doc(hidden)]
pub mod fuzzing;
mod handle;
mod high_water_mark;
mod identity;
mod inbox;
mod lag;
mod log;
mod machine;
mod members;
mod message;
mod migrations;
mod network;
mod node;
mod parts;
mod recover;
mod replay;
mod runtime;
mod snapshot;
mod status;
#[cfg(test)]
mod suite;
mod supervise;
mod types;

use std::fmt::Debug;
use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use config::{Backend, ConfigError, LogLimits, StoreConfig, Timings};
pub use error::{
    FatalError, FileFault, MemberError, OpenError, ProposeError, ReadError, RecoverError,
    TransportError,
};
pub use fence::{Boot, Incarnation, Known, ParseIncarnationError, Refusal};
pub use handle::Store;
pub use high_water_mark::HighWaterMark;
pub use identity::{IdentityError, next_group};
pub use log::memory::{MemoryDisk, SyncFails};
pub use message::{MAX_MESSAGE_BYTES, MAX_PROPOSAL_BYTES};
pub use migrations::Migrations;
pub use status::{Follower, Leadership, Member, Proposals, Role, Status};

/// A deterministic state machine.
///
/// `apply` must not panic and must depend on nothing but its arguments. Cloning must be cheap: the
/// state is cloned for its readers after every batch.
pub trait Machine:
    Clone + Default + Debug + Serialize + DeserializeOwned + Send + Sync + 'static
{
    /// A change to apply.
    type Proposal: Clone + Debug + Serialize + DeserializeOwned + Send + Sync + 'static;
    type Outcome: Clone + Debug + Serialize + DeserializeOwned + Send + Sync + 'static;

    /// Returns what must be written to the log before `proposal`, if anything. Called on the leader
    /// first.
    ///
    /// # Errors
    /// The outcome of a proposal that must not be written.
    fn prepare(&self, _proposal: &Self::Proposal) -> Result<Option<Self::Proposal>, Self::Outcome> {
        Ok(None)
    }

    /// Returns whether `proposal` changes only services and tasks. Most do, and readers that do not
    /// depend on those are not woken for them.
    fn is_workload(_proposal: &Self::Proposal) -> bool {
        false
    }

    /// Returns whether `proposal` may use the reserve of a full disk, because it keeps existing
    /// things running or removes them.
    fn is_essential(_proposal: &Self::Proposal) -> bool {
        false
    }

    /// Applies the log entry at `index`.
    fn apply(&mut self, index: u64, proposal: &Self::Proposal) -> Self::Outcome;
}

impl Machine for weft_model::State {
    type Proposal = weft_model::Proposal;
    type Outcome = weft_model::Outcome;

    fn prepare(
        &self,
        proposal: &weft_model::Proposal,
    ) -> Result<Option<weft_model::Proposal>, weft_model::Outcome> {
        self.check_understood(proposal).map_err(|refused| weft_model::Outcome {
            results: proposal.commands.iter().map(|_| Err(refused.clone())).collect(),
        })?;
        let now = proposal.now;
        Ok(self.due_level_change().map(|raise| weft_model::Proposal {
            request: None,
            now,
            commands: vec![raise],
            note: None,
        }))
    }

    fn is_workload(proposal: &weft_model::Proposal) -> bool {
        proposal.commands.iter().all(weft_model::Command::is_workload)
    }

    fn is_essential(proposal: &weft_model::Proposal) -> bool {
        !proposal.commands.iter().any(weft_model::Command::adds_object)
    }

    fn apply(&mut self, index: u64, proposal: &weft_model::Proposal) -> weft_model::Outcome {
        weft_model::State::apply(self, index, proposal)
    }
}

/// Another manager, as the recipient of messages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    pub number: u64,
    /// Address given when the manager was added; its format is up to the transport.
    pub address: String,
}

/// Sends a message to a peer and returns the answer.
///
/// The peer passes the bytes to [`Store::handle`] with the authenticated number of the sender.
/// Messages are at most [`MAX_MESSAGE_BYTES`] long. They may be lost, duplicated or reordered.
pub trait Transport: Clone + Send + Sync + 'static {
    /// Sends `request` and waits at most `deadline` for the answer.
    fn call(
        &self,
        to: &Peer,
        request: Bytes,
        deadline: Duration,
    ) -> impl Future<Output = Result<Bytes, TransportError>> + Send;
}
