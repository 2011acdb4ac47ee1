//! Brings what earlier releases have stored to the present form. No other crate knows an old form.
//!
//! - [`files`]: the state directory of a host, at the start of its daemon.
//! - [`replicated`]: the Raft log, and the state of a cluster or a backup.
//! - [`contexts`]: the saved connections of a client.

#![forbid(unsafe_code)]

pub mod contexts;
pub mod files;
pub mod replicated;
