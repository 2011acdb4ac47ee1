//! Reports on the node, which change nothing: [`doctor`] finds faults, `trace` follows a connection,
//! and [`metrics`] counts.

pub(crate) mod capture;
pub mod doctor;
pub mod metrics;
pub(crate) mod trace;
