//! A directory as a tar file in the pax format, with GNU's extension for holes.
//!
//! ```text
//! weft-volume.json  the [`Manifest`]
//! data/...          the files, in the order of a walk
//! weft-volume.sum   BLAKE3 of all bytes before this entry, in hexadecimal
//! ```

mod header;
mod read;
mod write;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use read::Reader;
pub use write::{Compression, write};

use crate::space::Size;

const MANIFEST: &[u8] = b"weft-volume.json";
const DATA: &[u8] = b"data/";
const CHECKSUM: &[u8] = b"weft-volume.sum";
const VERSION: u32 = 1;
/// Limit of the ranges of data in one file. Further holes are stored as zeros.
const MAX_RANGES: usize = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    version: u32,
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub size: Size,
}

impl Manifest {
    pub fn new(name: String, labels: BTreeMap<String, String>, size: Size) -> Self {
        Self { version: VERSION, name, labels, size }
    }
}
