//! A client of the gRPC API.
//!
//! Reading order: a [`Connection`] says where the daemon is, a [`Client`] connects to it and retries
//! calls, and an [`Error`] says what failed and what helps.

#![forbid(unsafe_code)]

mod client;
mod connection;
mod error;
pub mod login;
mod ssh;
pub mod status;
mod target;
mod tcp;
pub mod text_file;

pub use client::{Client, RETRY_FOR, request_id};
pub use connection::{ConnectOptions, Connection, DEFAULT_HOST};
pub use error::{Error, refusal};
pub use ssh::Login;
pub use target::{Home, TargetNode};
pub use tcp::identity;
