//! The edge as a process, between clients and tasks in a network namespace of each test.
#![allow(clippy::unwrap_used)]

mod changes;
mod fixture;
mod limits;
mod protocols;
mod public;
mod requests;
mod task;
