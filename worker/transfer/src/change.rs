//! The steps that make one directory equal to another.

use serde::{Deserialize, Serialize};
use serde_bytes::{ByteBuf, Bytes};

use crate::attributes::Attributes;

/// Changes come in the order of a walk, each after the `Directory` of its parent. An entry replaces
/// whatever has its path.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Change<'a> {
    /// An existing directory keeps its entries.
    Directory(#[serde(borrow)] &'a Bytes, Attributes),
    Remove(&'a Bytes),
    /// Begins an empty file.
    Create(&'a Bytes),
    /// Begins the changes of an existing file.
    Patch(&'a Bytes),
    Data {
        offset: u64,
        bytes: &'a Bytes,
    },
    Hole {
        offset: u64,
        length: u32,
    },
    /// Ends the file.
    Close {
        size: u64,
        attributes: Attributes,
    },
    Special(&'a Bytes, Special, Attributes),
    HardLink {
        path: &'a Bytes,
        first: &'a Bytes,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Special {
    Symlink(ByteBuf),
    Fifo,
    /// The mark of a removed file in a layer of overlayfs: the device 0:0, which has no driver.
    Whiteout,
}
