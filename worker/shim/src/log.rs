//! The container's output on disk.
//!
//! `STATE-DIR/log` is a sequence of records: a header of 16 bytes, little endian, then the data as
//! read from the pipe.
//!
//! ```text
//! 0   u64  time in ns since 1970
//! 8   u32  length of the data
//! 12  u8   stream: 1 = stdout, 2 = stderr
//! 13  u16  number of the file: 1 for the first of a run, and 2 after 65535
//! 15  u8   flags: 1 = output could not be written here, 2 = the data begins within a line
//! ```
//!
//! A stored log may have zeros for number and flags. Each record is written with one `writev`. A
//! record without data and flags marks the start of another run of the container.
//!
//! If the disk has no room even for a header with flag 1, a hole of 16 bytes takes its place.

use crate::{Args, rotating::Rotating, sys};

pub const HEADER: usize = 16;

pub type Header = [u8; HEADER];

const LOST: u8 = 1;
const WITHIN_LINE: u8 = 2;

pub struct Options {
    /// Whether output goes only to attached clients.
    off: bool,
    /// Maximum size of a file.
    pub limit: u64,
    /// Maximum number of files, including the current one.
    pub files: usize,
    /// Fields of each entry, if output also goes to the journal.
    pub journal: Option<String>,
    /// Whether output also goes to a JSON file.
    pub json: bool,
}

impl Options {
    /// Parses `DRIVER SIZE FILES [FIELD=VALUE...]`. A shim without a container has no such arguments.
    pub fn parse(mut words: impl Iterator<Item = String>) -> Self {
        let driver = words.next().unwrap_or_default();
        Self {
            off: driver == "none",
            limit: words.next().and_then(|word| word.parse().ok()).unwrap_or(0),
            files: words.next().and_then(|word| word.parse().ok()).unwrap_or(1),
            json: driver == "json-file",
            journal: (driver == "journald").then(|| words.map(|field| field + "\n").collect()),
        }
    }
}

pub struct Log {
    files: Rotating,
    /// Number of the current file.
    number: u16,
    /// Whether the last output of each stream has ended within a line.
    within_line: [bool; 2],
    gap: Gap,
    /// Bytes that could not be written because of a full disk.
    pub lost: u64,
}

/// Output that was lost since the last record with data.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Gap {
    None,
    Unmarked,
    Marked,
}

pub fn header(time_ns: u64, stream: u8, data: &[u8]) -> Header {
    let mut header = [0u8; HEADER];
    header[..8].copy_from_slice(&time_ns.to_le_bytes());
    header[8..12].copy_from_slice(&(data.len() as u32).to_le_bytes());
    header[12] = stream;
    header
}

impl Log {
    /// Returns `None` if the container has no log.
    pub fn open(args: &Args) -> Option<Self> {
        if args.log.off {
            return None;
        }
        let files = Rotating::open(args.state_dir.join("log"), args.log.limit, args.log.files);
        let mut log = Self { files, number: 1, within_line: [false; 2], gap: Gap::None, lost: 0 };
        if !log.files.is_empty() {
            log.write(header(sys::now_ns(), 1, &[]), 0, &[]);
        }
        Some(log)
    }

    /// Writes output. A failure only leaves a mark, since a container must not stop because of its
    /// log.
    pub fn output(&mut self, header: Header, data: &[u8]) {
        let within_line = &mut self.within_line[usize::from(header[12] - 1)];
        let flags = if *within_line { WITHIN_LINE } else { 0 };
        *within_line = !data.ends_with(b"\n");
        self.mark_gap();
        if self.write(header, flags, data) {
            self.gap = Gap::None;
            return;
        }
        self.lost += data.len() as u64;
        if self.gap == Gap::None {
            self.gap = Gap::Unmarked;
        }
        self.mark_gap();
    }

    fn mark_gap(&mut self) {
        if self.gap != Gap::Unmarked {
            return;
        }
        let mark = header(sys::now_ns(), 1, &[]);
        if self.write(mark, LOST, &[]) || self.files.append_hole(HEADER as u64).is_ok() {
            self.gap = Gap::Marked;
        }
    }

    /// Returns whether the record was written.
    fn write(&mut self, mut header: Header, flags: u8, data: &[u8]) -> bool {
        if self.files.make_room(HEADER + data.len()) {
            self.number = self.number.checked_add(1).unwrap_or(2);
            if self.gap == Gap::Marked {
                // The rotation may have deleted the mark.
                self.gap = Gap::Unmarked;
            }
        }
        header[13..15].copy_from_slice(&self.number.to_le_bytes());
        header[15] = flags;
        self.files.append(&header, data).is_ok()
    }
}
