//! A list of values in a file without a name. What does not fit on the disk stays in memory,
//! because a full disk is a common reason to move a volume.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use serde::{Serialize, de::DeserializeOwned};

use crate::error::{Error, Result};
use crate::frame;

const BUFFER: usize = 1 << 20;
const MAX_MEMORY: usize = 256 << 20;

pub(crate) struct Spool {
    file: Option<File>,
    stored: u64,
    /// What follows the stored bytes.
    tail: Vec<u8>,
    is_full: bool,
}

impl Spool {
    pub(crate) fn new(scratch: &Path) -> Self {
        let file = tempfile::tempfile_in(scratch).ok();
        Self { file, stored: 0, tail: Vec::new(), is_full: false }
    }

    pub(crate) fn end(&self) -> u64 {
        self.stored + self.tail.len() as u64
    }

    pub(crate) fn push(&mut self, value: &impl Serialize) -> Result<()> {
        frame::append(&mut self.tail, value).map_err(Error::Index)?;
        if let Some(file) =
            self.file.as_ref().filter(|_| self.tail.len() >= BUFFER && !self.is_full)
        {
            self.is_full = file.write_all_at(&self.tail, self.stored).is_err();
            if !self.is_full {
                self.stored = self.end();
                self.tail.clear();
            }
        }
        if self.tail.len() > MAX_MEMORY {
            return Err(Error::Index(io::ErrorKind::StorageFull.into()));
        }
        Ok(())
    }

    /// Returns the values from an earlier [`Self::end`] on.
    pub(crate) fn values_from(&self, position: u64) -> Values<'_> {
        Values { bytes: BufReader::new(Cursor { spool: self, position }), buffer: Vec::new() }
    }
}

pub(crate) struct Values<'a> {
    bytes: BufReader<Cursor<'a>>,
    buffer: Vec<u8>,
}

impl Values<'_> {
    pub(crate) fn read<T: DeserializeOwned>(&mut self) -> Result<Option<T>> {
        frame::read(&mut self.bytes, &mut self.buffer).map_err(Error::Index)
    }
}

struct Cursor<'a> {
    spool: &'a Spool,
    position: u64,
}

impl Read for Cursor<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Spool { file, stored, tail, .. } = self.spool;
        let length = match file {
            Some(file) if self.position < *stored => {
                let length = buffer.len().min((stored - self.position) as usize);
                file.read_exact_at(&mut buffer[..length], self.position)?;
                length
            }
            _ => (&tail[(self.position - stored) as usize..]).read(buffer)?,
        };
        self.position += length as u64;
        Ok(length)
    }
}
