//! Tests of the command line against a fake daemon.
#![allow(clippy::unwrap_used, reason = "helper functions panic like tests")]

mod commands;
mod condition;
mod converge;
mod fake;
mod hints;
mod images;
mod run;
mod usage;
