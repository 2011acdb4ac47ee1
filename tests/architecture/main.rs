//! The rules of `docs/development/architecture.md`, checked on the source code.
#![forbid(unsafe_code)]

mod crates;
mod places;
mod rings;
mod skipping;
mod sources;
