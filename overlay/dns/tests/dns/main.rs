//! Tests of the resolver, in a single binary to save linking time.

#![allow(clippy::unwrap_used, reason = "a helper of a test may fail the test")]

mod codec;
mod fake;
mod files;
mod forwarding;
mod leaks;
mod malformed;
mod namespace;
mod ports;
mod resolving;
mod serving;
mod support;
