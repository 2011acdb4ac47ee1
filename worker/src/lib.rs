//! The worker part of the daemon, which brings the kernel and the containers into the desired
//! state.
//!
//! [`session`] receives the node's assignments, [`cache`] saves them across restarts, [`desired`]
//! derives kernel objects and DNS names from them, and [`reconciler`] applies these. [`tasks`] runs
//! the containers of services and [`local`] those of this node alone, and [`health`] checks them.
//! [`images`] and [`volumes`] are what they are made of, and [`usage`] tells which are in use.
//! [`plugins`] finds, runs and calls Docker's plugins.
//! [`attach`] connects external namespaces, [`tunnel`] has the node's keys for encrypted links,
//! [`report`] collects results for the managers, [`resolv_conf`] follows the host's DNS servers,
//! [`stand_in`] answers for a stopped daemon, and [`reset`] removes everything from the host.
//! [`firewall`] keeps other firewalls open for containers and the cluster.
//! [`metrics`] and [`doctor`] report the status, and [`worker`] connects the parts.
//!
//! **Architecture invariant:** the worker never uses Raft and does not depend on the manager. They
//! communicate only through the session protocol.

pub mod api;
pub mod attach;
pub mod cache;
pub mod context;
pub mod desired;
pub mod doctor;
mod driver;
mod durations;
pub mod events;
pub mod facts;
pub mod firewall;
#[doc(hidden)]
pub mod fuzzing;
pub mod health;
mod host_network;
pub mod images;
pub mod local;
pub mod memory;
pub mod metrics;
pub mod network_drivers;
pub mod plugins;
pub mod reconciler;
pub mod report;
pub mod reset;
pub mod resolv_conf;
pub mod run_key;
pub mod session;
pub mod stand_in;
pub mod tasks;
mod trace;
pub mod tunnel;
pub mod usage;
pub mod worker;

pub use weft_worker_runtime as runtime;
pub use worker::{Config, Worker};
