//! Packet processing of the encrypted link. Split and merged packets are compared with those of
//! `model`, which writes them in a simple way without the code under test.

#![allow(clippy::unwrap_used, reason = "tests")]

mod checksums;
mod claims;
mod cut;
mod examples;
mod merge;
mod model;
mod noise;
mod streams;
mod tunnel;
