//! Converts request bodies to the specs of the gRPC API. Pure functions; the daemon checks the
//! values.

pub mod container;
mod host;
pub mod network;
mod parts;
#[cfg(test)]
mod tests;
