//! Files of a limited size. When the next entry would exceed it, `log` becomes `log.1`, `log.1`
//! becomes `log.2`, and the oldest file is deleted.

use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice, Write};
use std::path::{Path, PathBuf};

pub struct Rotating {
    path: PathBuf,
    limit: u64,
    files: usize,
    file: Option<File>,
    size: u64,
}

impl Rotating {
    pub fn open(path: PathBuf, limit: u64, files: usize) -> Self {
        let file = append(&path).ok();
        let size = file.as_ref().and_then(|f| f.metadata().ok()).map_or(0, |m| m.len());
        Self { path, limit, files, file, size }
    }

    pub fn is_empty(&self) -> bool {
        self.size == 0
    }

    /// Begins another file if an entry of this length does not fit. Returns whether it has.
    pub fn make_room(&mut self, length: usize) -> bool {
        if self.is_empty() || self.size + length as u64 <= self.limit {
            return false;
        }
        if self.files == 1 {
            // Not truncated, so that readers can finish it.
            let _ = std::fs::remove_file(&self.path);
        }
        for n in (1..self.files).rev() {
            // Fails for missing older files.
            let _ = std::fs::rename(numbered(&self.path, n - 1), numbered(&self.path, n));
        }
        (self.file, self.size) = (None, 0);
        true
    }

    /// Writes an entry of two parts, whole or not at all.
    pub fn append(&mut self, first: &[u8], second: &[u8]) -> io::Result<()> {
        let file = self.current()?;
        let written = file.write_vectored(&[IoSlice::new(first), IoSlice::new(second)])?;
        if written == first.len() + second.len() {
            self.size += written as u64;
            return Ok(());
        }
        // Not `self.size`: somebody may have emptied the file to get space.
        file.set_len(file.metadata()?.len().saturating_sub(written as u64))?;
        Err(io::ErrorKind::WriteZero.into())
    }

    /// Extends the file by zeros. They need no block, so this works on a full disk.
    pub fn append_hole(&mut self, length: u64) -> io::Result<()> {
        let file = self.current()?;
        file.set_len(file.metadata()?.len() + length)?;
        self.size += length;
        Ok(())
    }

    fn current(&mut self) -> io::Result<&mut File> {
        match &mut self.file {
            Some(file) => Ok(file),
            closed => Ok(closed.insert(append(&self.path)?)),
        }
    }
}

fn numbered(path: &Path, n: usize) -> PathBuf {
    if n == 0 {
        return path.to_owned();
    }
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{n}"));
    name.into()
}

fn append(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).open(path)
}
