//! The manager's part of a node: the replicated store, the controllers, the certificate authority
//! and the gRPC services.
//!
//! **Architecture invariant:** the manager never touches the kernel and does not depend on the
//! worker crate. They communicate over the network; the daemon assembles both.
//!
//! Reading order: [`store`], [`manager`], [`gate`], [`api`], [`join`], [`dispatcher`], the leader's
//! loops and the [`controller`]s they run.
#![forbid(unsafe_code)]

pub mod api;
pub mod backup;
pub mod ca;
pub mod clock;
pub mod controller;
pub mod dispatcher;
#[cfg(test)]
mod fixtures;
pub mod gate;
pub mod ids;
pub mod join;
mod leader;
pub mod manager;
pub(crate) mod raft;
mod recovery;
mod secrets;
pub mod store;
mod templates;
mod volumes;

#[doc(hidden)]
pub use raft::fuzzing;

pub use manager::{Manager, ManagerConfig, ManagerSlot, ManagerTimings, StartError};
