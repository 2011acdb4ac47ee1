//! The data of a file, without its holes.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

/// Unit in which files are compared.
pub(crate) const BLOCK: usize = 64 << 10;
/// GNU tar expects whole records in all ranges but the last.
const SECTOR: u64 = 512;

/// Returns the first range of data within `from..size`.
pub(crate) fn next_range(file: &File, from: u64, size: u64) -> io::Result<Option<Range<u64>>> {
    if from >= size {
        return Ok(None);
    }
    let found = seek(file, SeekFrom::Data(from))
        .and_then(|start| Ok((start, seek(file, SeekFrom::Hole(start))?)));
    let range = match found {
        Ok((start, end)) => start..end.max(start + 1).next_multiple_of(SECTOR).min(size),
        Err(Errno::NXIO) => return Ok(None),
        Err(Errno::INVAL) => from..size,
        Err(errno) => return Err(errno.into()),
    };
    Ok(Some(range).filter(|range| !range.is_empty()))
}

/// Takes the part of `range` up to the next boundary of blocks, and reads it. What the file has
/// lost meanwhile reads as zeros.
pub(crate) fn take_block<'a>(
    file: &File,
    range: &mut Range<u64>,
    buffer: &'a mut [u8],
) -> io::Result<&'a [u8]> {
    let end = (range.start + 1).next_multiple_of(BLOCK as u64).min(range.end);
    let block = &mut buffer[..(end - range.start) as usize];
    let mut done = 0;
    while done < block.len() {
        match file.read_at(&mut block[done..], range.start + done as u64) {
            Ok(0) => break,
            Ok(length) => done += length,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    block[done..].fill(0);
    range.start = end;
    Ok(block)
}

pub(crate) struct Blocks<'a> {
    file: &'a File,
    size: u64,
    range: Range<u64>,
}

impl<'a> Blocks<'a> {
    pub(crate) fn new(file: &'a File, size: u64) -> Self {
        Self { file, size, range: 0..0 }
    }

    /// Returns the offset and the bytes of the next block.
    pub(crate) fn read<'b>(&mut self, buffer: &'b mut [u8]) -> io::Result<Option<(u64, &'b [u8])>> {
        if self.range.is_empty() {
            let Some(next) = next_range(self.file, self.range.end, self.size)? else {
                return Ok(None);
            };
            self.range = next;
        }
        Ok(Some((self.range.start, take_block(self.file, &mut self.range, buffer)?)))
    }
}

/// Writes all dirty pages. A write through `mmap` changes the times of a file only if the page
/// was clean, so after this call every write shows.
pub(crate) fn clean(file: &File) -> io::Result<()> {
    let wait = libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    write_back(file, wait)
}

/// Starts to write dirty pages, so that a later sync has less to do.
pub(crate) fn start_writing(file: &File) -> io::Result<()> {
    write_back(file, 0)
}

fn write_back(file: &File, flags: u32) -> io::Result<()> {
    let flags = flags | libc::SYNC_FILE_RANGE_WRITE;
    // SAFETY: the call takes no pointer, and the descriptor is open.
    let result = unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, flags) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
