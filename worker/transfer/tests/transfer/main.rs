//! Copies and archives of real directories. The tests need root, for owners and attributes.
#![allow(clippy::unwrap_used)]

mod archives;
mod copies;
mod properties;
mod tree;
mod untrusted;
