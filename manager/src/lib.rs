//! The manager's part of a node: the replicated store, the controllers, the certificate authority
//! and the gRPC services.
//!
//! **Architecture invariant:** the manager never touches the kernel and does not depend on the
//! worker crate. They communicate over the network; the daemon assembles both.
//!
//! From the lowest layer to the highest: [`store`], [`admit`], [`ca`], [`dispatcher`] (sessions), `shared`
//! (decisions), `leader` (the loops that run the controllers), [`manager`], [`gate`], [`api`].
#![forbid(unsafe_code)]

pub mod admit;
pub mod alerts;
pub mod api;
pub mod audit;
pub mod backup;
pub mod ca;
pub mod clock;
mod config;
pub mod dispatcher;
mod fault_board;
pub mod gate;
mod history;
mod https;
mod leader;
pub mod manager;
mod recovery;
mod resolve;
mod shared;

pub use weft_manager_store as store;

pub use config::{ManagerConfig, ManagerTimings};
pub use manager::{Manager, ManagerSlot, StartError};
pub use weft_manager_controller::volumes::forks;
