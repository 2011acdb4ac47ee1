//! Container options by topic. Each file has the flags and their place in the spec.

pub mod log;
pub mod resources;
pub mod sharing;
