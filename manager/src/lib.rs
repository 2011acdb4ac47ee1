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
pub mod dispatcher;
pub mod gate;
pub mod join;
mod leader;
pub mod manager;
mod recovery;

pub use weft_manager_store as store;

pub use manager::{Manager, ManagerConfig, ManagerSlot, ManagerTimings, StartError};
