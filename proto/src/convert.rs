//! Conversions between protobuf messages and the model, in both directions, with one module per
//! object.
//!
//! Requests are parsed into the model's types, so that all code behind this point works with valid
//! values. Answers are complete, so that clients need no second request.

pub mod access;
pub mod cluster;
pub mod container;
mod credentials;
pub mod details;
pub mod device;
pub mod differences;
pub mod environment;
pub mod fault;
mod field;
pub mod json;
pub mod level;
pub mod mask;
pub mod network;
pub mod node;
mod node_health;
pub mod pin;
pub mod port;
pub mod reason;
pub mod route;
pub mod rules;
pub mod run;
pub mod schedule;
pub mod secret;
pub mod seen;
pub mod service;
pub mod session;
pub mod status;
pub mod task;
pub mod team;
pub mod unused_log;
mod update;
pub mod usage;
pub mod value;
