//! The steps of `weft cluster up` and `weft cluster upgrade`, which work through the user's ssh.
//!
//! Reading order: a `session` runs commands on a host as root, and `host.sh` has those that change
//! it. A [`Server`] calls them, with files from a [`Source`], and reports its [`Facts`], which
//! [`check`] judges. [`form`] makes a cluster of the daemons, and [`health`] examines it.
//!
//! The client keeps no record of its progress. Each step reads from the host what is left to do.

#![forbid(unsafe_code)]

pub mod check;
mod facts;
pub mod form;
pub mod health;
mod server;
mod session;
mod source;
mod wait;

pub use facts::Facts;
pub use server::Server;
pub use source::{Release, Source};

type Result<T = ()> = std::result::Result<T, weft_client::Error>;
