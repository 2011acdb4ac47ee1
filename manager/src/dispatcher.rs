//! The manager's side of the workers' sessions.
//!
//! A session sends a node its assignments, first all of them and then the differences, and receives
//! its reports. The core ([`SessionHandler`]) exchanges plain values over channels and does not
//! depend on gRPC, so that a simulation can run it; the API connects it to the network. All state
//! of sessions is in the leader's memory and intentionally lost with it: the next leader gives
//! every node a grace period.

mod admission;
mod changes;
mod handler;
pub mod liveness;
mod pace;
mod sessions;
mod specs;
mod start;
mod state_store;
pub(crate) mod stopped;

use std::time::Duration;

use weft_model::{NodeId, Rejected};
pub use weft_proto::session::{FromWorker, Hello, ToWorker, Welcome};

pub use handler::SessionHandler;
pub(crate) use handler::{managers, move_aside, other_machines_at, report_commands};
pub use sessions::Sessions;
pub(crate) use specs::check_total;
pub(crate) use start::Start;
pub use state_store::StateStore;

use crate::store::ProposeError;

#[derive(Debug, thiserror::Error)]
pub enum SessionEnd {
    #[error("the worker closed the session")]
    Closed,
    #[error("the first message of a session must be a hello")]
    NoHello,
    #[error("this node has opened a newer session (boot {boot_id})")]
    Replaced { boot_id: String },
    #[error("this node has left the cluster")]
    Left,
    /// Another machine already has a session as this node.
    #[error(
        "another machine is connected as node {hostname}: this one has a copy of its state \
         directory"
    )]
    Copy { hostname: String },
    #[error("node {node} is not a member of this cluster")]
    NotMember { node: NodeId },
    /// The worker does not read its messages.
    #[error("the worker has not read its messages for {waited:?}")]
    Lagging { waited: Duration },
    /// Another node has one of the worker's addresses, and cannot be moved aside.
    #[error(transparent)]
    AddressTaken(Rejected),
    /// The state rejected the worker's description.
    #[error(transparent)]
    Refused(Rejected),
    #[error(transparent)]
    Store(#[from] ProposeError),
    #[error("this manager is no longer the leader")]
    LeadershipLost,
    #[error("this manager is shutting down")]
    Stopped,
}
