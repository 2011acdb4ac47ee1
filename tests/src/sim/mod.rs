//! Simulation of a whole cluster in one thread, with a simulated network and clock, from one seed.
//!
//! Real components: the replicated store, the leader's loops and controllers, the dispatcher's
//! session handler and the services; the worker's session, cache, task drivers and desired state;
//! the planner and the loop of the data plane. Simulated: time, the network, the disks of the
//! stores, kernels, containers, and all faults. The seed determines everything that happens, so a
//! failed run can be repeated.
//!
//! Most faults are random. Some are targeted (`chaos::targeted`) at the moments when keys and
//! addresses change owners: a node is isolated while the key of a peer is rotated, or all
//! containers end while one kernel rejects every operation.
//!
//! [`rollouts`] is a second, much faster simulation of the controllers alone.
//!
//! `tests/mutants` checks the simulation itself, with planted bugs.
//!
//! Reading order: [`world`] (the run), `chaos`, `host`, `daemon`, `net`, `link`, `machine`,
//! `client`, `operator`, `audit` (checks during the run), `convergence` (checks at the end).

mod attachment_backend;
mod audit;
mod caller;
mod chaos;
mod client;
mod clock;
mod convergence;
mod daemon;
mod disk;
mod expected;
mod host;
mod ids;
mod kernel;
mod keys;
mod link;
mod local;
mod machine;
mod message;
mod net;
mod operator;
mod request;
pub mod rollouts;
mod runtime;
mod trace;
mod tracker;
pub mod world;

use std::time::Duration;

pub use world::{RunReport, run};

/// Number of hosts that are managers at first. Managers are also workers.
const MANAGERS: u8 = 3;
const HOSTS: u8 = 8;
/// Simulated time of one step, and the minimum latency of a message.
const TICK: Duration = Duration::from_millis(5);
/// Time that a manager waits for an election before it rejects a call.
const LEADER_WAIT: Duration = Duration::from_secs(2);
