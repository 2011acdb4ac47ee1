//! Tests of the command line against a fake daemon.
#![allow(clippy::unwrap_used, reason = "helper functions panic like tests")]

mod commands;
mod condition;
mod converge;
mod fake;
mod images;
mod round_trip;
mod run;
mod usage;
