//! The container's output on disk.
//!
//! `STATE-DIR/log` is a sequence of records: a header of 16 bytes, little endian (time in ns since
//! 1970: u64, length of the data: u32, stream 1 = stdout or 2 = stderr: u8, three zero bytes), then
//! the data as read from the pipe. Each record is written with one `writev`; readers ignore an
//! incomplete record at the end of the file. A record without data marks the start of another run
//! of the container. When the next record would exceed the size limit, `log` becomes `log.1`, `log.1`
//! becomes `log.2`, and the oldest file is deleted.
//!
//! Inside the shim, a position in the log is the number of bytes before it, counted across
//! rotations from the start of the file that existed when the shim started.

use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::{Args, sys};

/// Length of a record's header.
pub const HEADER: usize = 16;

pub type Header = [u8; HEADER];

pub struct Options {
    /// Whether output is kept only for attached clients, in the run directory.
    transient: bool,
    /// Maximum size of a file.
    limit: u64,
    /// Maximum number of files, including the current one.
    files: usize,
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
            transient: driver == "none",
            limit: words.next().and_then(|word| word.parse().ok()).unwrap_or(0),
            files: words.next().and_then(|word| word.parse().ok()).unwrap_or(1),
            json: driver == "json-file",
            journal: (driver == "journald").then(|| words.map(|field| field + "\n").collect()),
        }
    }
}

pub struct Log {
    pub transient: bool,
    limit: u64,
    path: PathBuf,
    file: Option<File>,
    size: u64,
    /// Start positions of the files that this shim has written to, newest first.
    begins: Vec<Option<u64>>,
    /// Bytes that could not be written because of a full disk. The container continues, and the
    /// status reports the loss.
    pub lost: u64,
}

/// Returns the header of a new record.
pub fn header(time_ns: u64, stream: u8, data: &[u8]) -> Header {
    let mut header = [0u8; HEADER];
    header[..8].copy_from_slice(&time_ns.to_le_bytes());
    header[8..12].copy_from_slice(&(data.len() as u32).to_le_bytes());
    header[12] = stream;
    header
}

impl Log {
    pub fn open(args: &Args) -> Self {
        let dir = if args.log.transient { &args.run_dir } else { &args.state_dir };
        let mut log = Self::at(dir.join("log"), &args.log);
        if log.size > 0 {
            log.record(&header(sys::now_ns(), 1, &[]), &[]);
        }
        log
    }

    /// Opens a rotating file.
    pub fn at(path: PathBuf, options: &Options) -> Self {
        let Options { transient, limit, files, .. } = *options;
        let file = append(&path).ok();
        let size = file.as_ref().and_then(|f| f.metadata().ok()).map_or(0, |m| m.len());
        let mut begins = vec![None; files];
        begins[0] = Some(0);
        Self { transient, limit, path, file, size, begins, lost: 0 }
    }

    /// Returns the position of the next record.
    pub fn end(&self) -> u64 {
        self.begins[0].unwrap_or(0) + self.size
    }

    /// Returns the first position that still exists.
    pub fn first(&self) -> u64 {
        self.begins.iter().flatten().copied().last().unwrap_or(0)
    }

    /// Reads the record at a position: its header and the length of its data.
    pub fn read(&self, at: u64, buffer: &mut [u8]) -> io::Result<(Header, usize)> {
        let gone = || io::Error::from(io::ErrorKind::NotFound);
        let holds = |begin: &Option<u64>| begin.is_some_and(|begin| begin <= at);
        let n = self.begins.iter().position(holds).ok_or_else(gone)?;
        let at = at - self.begins[n].ok_or_else(gone)?;
        let file = File::open(numbered(&self.path, n))?;
        let mut header = [0u8; HEADER];
        file.read_exact_at(&mut header, at)?;
        let length = [header[8], header[9], header[10], header[11]];
        let length = u32::from_le_bytes(length) as usize;
        let data = buffer.get_mut(..length).ok_or(io::ErrorKind::InvalidData)?;
        file.read_exact_at(data, at + HEADER as u64)?;
        Ok((header, length))
    }

    /// Writes a record. Errors are only counted, since a container must not stop because of its
    /// log.
    pub fn record(&mut self, header: &[u8], data: &[u8]) {
        if self.try_record(header, data).is_err() {
            self.lost += data.len() as u64;
        }
    }

    fn try_record(&mut self, header: &[u8], data: &[u8]) -> io::Result<()> {
        let whole = (header.len() + data.len()) as u64;
        if self.size + whole > self.limit && self.size > 0 {
            self.rotate();
        }
        if self.file.is_none() {
            self.file = Some(append(&self.path)?);
        }
        let Some(file) = self.file.as_mut() else { return Err(io::ErrorKind::NotFound.into()) };
        let written = file.write_vectored(&[IoSlice::new(header), IoSlice::new(data)])? as u64;
        if written == whole {
            self.size += whole;
            return Ok(());
        }
        // A partial record would make all later ones unreadable.
        file.set_len(self.size)?;
        Err(io::ErrorKind::WriteZero.into())
    }

    fn rotate(&mut self) {
        if self.begins.len() == 1 {
            // Not truncated, so that readers can finish it.
            let _ = std::fs::remove_file(&self.path);
        }
        for n in (1..self.begins.len()).rev() {
            // Fails for missing older files.
            let _ = std::fs::rename(numbered(&self.path, n - 1), numbered(&self.path, n));
        }
        let end = self.end();
        self.begins.rotate_right(1);
        self.begins[0] = Some(end);
        self.file = None;
        self.size = 0;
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
