//! The edge: the reverse proxy that serves routes on ports 80 and 443.
//!
//! It runs as a process of its own, without root, so that it outlives the daemon. The daemon starts
//! it with [`Options`] and sends it a [`Config`], which is always complete, through a [`Client`].
//! A second process with the same run directory replaces the first.
//!
//! A request passes `listener`, `tls`, `connection`, `proxy` and `upstream`. `table` finds its
//! route, and `headers` checks and rewrites it. `process` starts and ends all this.

#![deny(unsafe_code)]

mod access;
mod activity;
mod admission;
mod body;
mod client;
mod config;
mod connection;
mod control;
mod counts;
mod download;
#[doc(hidden)]
pub mod fuzzing;
mod headers;
mod journal;
mod listener;
mod message;
mod options;
mod preamble;
mod probe;
mod process;
mod proxy;
mod reach;
mod refusal;
mod shared;
mod sockets;
mod table;
mod task_stream;
mod threads;
mod tls;
mod trail;
mod tunnel;
mod upload;
mod upstream;

pub use client::{Client, ClientError};
pub use config::{Certificate, Config, Guard, Passwords, Route, Status, program};
pub use counts::{BUCKETS, Counts, RouteCounts};
pub use journal::{Entry, Selection};
pub use message::SOCKET;
pub use options::{Limits, Options, VERB};
pub use probe::Probe;
pub use process::{main, main_with};

use std::{fmt::Display, io};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

fn failed<E: Into<io::Error>>(what: impl Display) -> impl FnOnce(E) -> io::Error {
    move |error| io::Error::other(format!("failed to {what}: {}", error.into()))
}

/// The user and group of the process.
pub const UID: u32 = weft_os::confine::EDGE.user;
