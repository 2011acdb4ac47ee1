//! Objects of the cluster, the commands that change them, and the pure state machine that applies
//! them.
//!
//! **Architecture invariant:** this crate does no IO, reads no clock, draws no random numbers and
//! iterates over no unordered map. Time and identifiers come with the commands.
#![forbid(unsafe_code)]

pub mod access;
pub mod acme;
pub mod assignments;
mod backoff;
pub mod check;
pub mod command;
pub mod credential;
pub mod error;
pub mod fault;
mod fields;
#[doc(hidden)]
pub mod fixtures;
pub mod id;
pub mod mac;
pub mod object;
pub mod point_to_point;
pub mod rejected;
mod request;
pub mod root;
mod route_rollback;
pub mod schema;
pub mod secret;
pub mod spec;
pub mod stack;
pub mod state;
pub mod task_state;
pub mod team;
pub mod time;
pub mod tunnel;

pub use assignments::{Assignments, Change};
pub use backoff::Backoff;
pub use check::Violation;
pub use command::{Applied, Command, Digest, Named, Outcome, Proposal};
pub use id::{
    AttachmentId, ClusterId, ContainerId, NetworkId, NodeId, PointToPointId, RequestId, SecretId,
    ServiceId, TaskId,
};
pub use object::{Attachment, Cluster, Container, Network, Node, Service, Subnet, Task};
pub use point_to_point::{PointToPointEnd, PointToPointLink};
pub use rejected::Rejected;
pub use state::{Concerned, State};
pub use task_state::{Desired, TaskState};
pub use time::Time;
pub use tunnel::{NodeKey, PublicKey, Rotation, Tunnel, TunnelReport, WireguardBackend};
