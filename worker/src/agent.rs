//! The node's work for its cluster.
//!
//! [`session`] receives the assignments and sends what [`report`] has collected. [`cache`] saves the
//! assignments across restarts, [`tasks`] runs their containers, and [`keys`] keeps the keys that
//! they ask for. [`run_key`] encrypts these files, and [`stand_in`] answers for a stopped daemon.
//! [`moves`] takes volumes over from other nodes.

pub mod cache;
pub mod keys;
pub mod moves;
pub mod report;
pub mod run_key;
pub mod session;
pub mod stand_in;
pub mod tasks;
