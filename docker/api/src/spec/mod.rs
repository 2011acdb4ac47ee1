//! Converts request bodies to the specs of the gRPC API. Pure functions; the daemon checks the
//! values.

pub mod container;
mod host;
pub mod network;
mod parts;
pub mod service;
mod task;
#[cfg(test)]
mod tests;
