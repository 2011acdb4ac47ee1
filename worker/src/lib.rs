//! The worker part of the daemon, which brings the kernel and the containers into the desired
//! state.
//!
//! From the top; a module uses only those below its line:
//! 1. [`api`]: the gRPC services of a node.
//! 2. [`diagnostics`]: `weft doctor`, `weft trace` and the metrics.
//! 3. [`worker`] starts and connects the parts, and [`reset`] removes their work from the host.
//! 4. [`agent`] runs the tasks of the cluster, and [`local`] the containers of this node alone.
//! 5. [`attach`] connects the namespaces of other programs, and virtual machines.
//! 6. [`containers`] drives a container for any owner.
//! 7. [`network`] keeps links, rules and DNS names as they are wanted.
//! 8. [`plugins`] finds, runs and calls Docker's plugins.
//! 9. [`images`] pulls and removes images.
//! 10. [`cluster`], [`host`], [`usage`] and [`events`] describe the cluster, the host, the images and
//!     volumes in use, and changes of the state. [`runtime`] is the crate that runs containers.
//!
//! **Architecture invariant:** the worker never uses Raft and does not depend on the manager. They
//! communicate only through the session protocol.

pub mod agent;
pub mod api;
pub mod attach;
pub mod cluster;
pub mod containers;
pub mod diagnostics;
pub mod events;
#[doc(hidden)]
pub mod fuzzing;
pub mod helper;
pub mod history;
pub mod host;
pub mod images;
pub mod local;
pub mod network;
pub mod plugins;
pub mod reset;
pub mod usage;
pub mod worker;

pub use weft_worker_runtime as runtime;
pub use worker::{Config, Worker};
