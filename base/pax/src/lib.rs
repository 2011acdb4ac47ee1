//! The parts of tar's pax format that layers of images and backups of volumes share: the
//! [`record`]s of extended headers, their [`time`]s, and the map of a [`sparse`] file.
//!
//! The `tar` crate cuts records at line feeds, which names and ACLs may contain, and knows neither
//! fractions of seconds nor these maps.

#![forbid(unsafe_code)]

pub mod record;
pub mod sparse;
pub mod time;

use std::str::FromStr;

/// Headers have this length, and contents are padded to a multiple of it.
pub const BLOCK: usize = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("bad extended record")]
    Record,
    #[error("bad map of a sparse file")]
    Map,
    #[error("a file has too many holes")]
    TooManyHoles,
}

/// Returns the zeros that follow `length` bytes up to the next block.
pub fn padding(length: u64) -> &'static [u8] {
    &[0; BLOCK][..(length.wrapping_neg() % BLOCK as u64) as usize]
}

/// Parses a decimal number.
pub fn number<T: FromStr>(digits: &[u8]) -> Option<T> {
    str::from_utf8(digits).ok()?.parse().ok()
}
