//! The first name of each file that has several.

use std::collections::BTreeMap;
use std::path::Path;

use serde_bytes::{ByteBuf, Bytes};

use crate::error::Result;
use crate::spool::Spool;
use crate::walk::Entry;

pub(crate) struct Links {
    /// Positions in `paths`, by device and inode.
    known: BTreeMap<(u64, u64), u64>,
    paths: Spool,
}

impl Links {
    pub(crate) fn new(scratch: &Path) -> Self {
        Self { known: BTreeMap::new(), paths: Spool::new(scratch) }
    }

    pub(crate) fn first_name(&self, entry: &Entry) -> Result<Option<ByteBuf>> {
        match entry.shared_inode().and_then(|inode| self.known.get(&inode)) {
            Some(position) => self.paths.values_from(*position).read(),
            None => Ok(None),
        }
    }

    /// Notes an entry that is in the copy.
    pub(crate) fn note(&mut self, entry: &Entry) -> Result<()> {
        let Some(inode) = entry.shared_inode() else { return Ok(()) };
        self.known.insert(inode, self.paths.end());
        self.paths.push(&Bytes::new(&entry.path))
    }
}
