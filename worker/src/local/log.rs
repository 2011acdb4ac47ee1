//! The durable log of this node's own state: one file of checksummed records, starting with a
//! snapshot.
//!
//! A record is written and synced before its change is acknowledged. A crash can only leave a
//! partial last record, which is cut off. Damage before a complete record has another cause, and is
//! an error rather than ignored. In that case, or if the file is empty or missing, its copy is
//! used.

mod copy;

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read as _, Seek as _, SeekFrom, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use weft_model::{State, command::Proposal};

use self::copy::Copy;
use weft_proto::file;
use weft_worker_runtime::failpoint;

/// Name of the file. A new version is written to a second file and renamed.
const FILE: &str = "log";
/// Magic bytes of a file without a snapshot. They change with the file format.
const MAGIC: &[u8; 8] = b"weftlog1";
/// Magic bytes of a rewritten file. It was complete before it got its name, so its snapshot cannot
/// be partial.
const MAGIC_REWRITTEN: &[u8; 8] = b"weftsnp1";
/// Length of a record's header: length, checksum of the body, checksum of those two.
const HEAD: usize = 12;
/// Minimum file length for a rewrite...
const REWRITE_AT: u64 = 1024 * 1024;
/// ...and minimum ratio between the file and its snapshot.
const REWRITE_GROWTH: u64 = 4;
/// Maximum length of a record, so that a damaged length cannot request more memory.
const RECORD_MAX: usize = 256 * 1024 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error("{what} {path}")]
    Io {
        what: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// Damage that a crash cannot cause: complete records follow, or it is in the snapshot.
    #[error("{path} is damaged at byte {at}, which a crash cannot cause")]
    Damaged {
        path: PathBuf,
        /// Offset of the damage.
        at: u64,
    },
    #[error("{path} was not written by this version")]
    Unknown { path: PathBuf },
    /// A sync failed, so the contents on disk are unknown.
    #[error("{path} is read-only until the daemon restarts, because the disk failed")]
    Broken { path: PathBuf },
}

#[derive(Deserialize)]
enum Record {
    Snapshot(Box<State>),
    Entries(Vec<Proposal>),
}

#[derive(Serialize)]
enum RecordRef<'a> {
    Snapshot(&'a State),
    Entries(&'a [Proposal]),
}

/// The log, open for writing. There is only one writer, since the daemon locks its state directory.
#[derive(Debug)]
pub struct Log {
    path: PathBuf,
    file: File,
    /// Length of the complete records.
    length: u64,
    /// Length of the snapshot.
    snapshot: u64,
    broken: bool,
    copy: Copy,
}

impl Log {
    /// Opens the log in `directory`, creating it if needed, and returns its state.
    pub fn open(directory: &Path) -> Result<(Self, State), LogError> {
        let path = directory.join(FILE);
        let at = |what, source| LogError::Io { what, path: path.clone(), source };
        fs::create_dir_all(directory).map_err(|source| at("cannot create", source))?;
        // Removes the file of an interrupted rewrite.
        match fs::remove_file(next_of(&path)) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                return Err(at("cannot remove the temporary file of", source));
            }
            Ok(()) | Err(_) => {}
        }
        restore(&path)?;
        let mut file = OpenOptions::new();
        file.read(true).write(true).create(true).truncate(false).mode(0o600);
        let mut file = file.open(&path).map_err(|source| at("cannot open", source))?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).map_err(|source| at("cannot read", source))?;
        let found = recover(&bytes, &path)?;
        let bytes_on_disk = bytes.len() as u64;
        bytes.truncate(usize::try_from(found.length).unwrap_or(usize::MAX));
        let (length, snapshot) = (found.length, found.snapshot);
        let copy = Copy::of(&path, if length == 0 { MAGIC } else { &bytes });
        let mut log = Self { path, file, length, snapshot, broken: false, copy };
        if length < bytes_on_disk || length == 0 {
            log.cut().map_err(|source| log.error("cannot truncate the partial end of", source))?;
        }
        Ok((log, found.state))
    }

    /// Appends entries as one record: after a crash either all of them exist or none.
    ///
    /// # Errors
    /// If the disk fails; none of the entries is then in the log.
    pub fn append(&mut self, entries: &[Proposal]) -> Result<(), LogError> {
        if self.broken {
            return Err(LogError::Broken { path: self.path.clone() });
        }
        let record = encode(&RecordRef::Entries(entries))
            .map_err(|source| self.error("cannot write", source))?;
        failpoint!("local.log.append");
        if let Err(source) = self.file.write_all(&record) {
            // A partial record must not precede the next one.
            self.broken = file::blocking(|| self.cut()).is_err();
            return Err(self.error("cannot write", source));
        }
        failpoint!("local.log.sync");
        if let Err(source) = file::blocking(|| self.file.sync_data()) {
            self.broken = true;
            return Err(self.error("cannot sync", source));
        }
        failpoint!("local.log.synced");
        self.length += record.len() as u64;
        self.copy.append(&record);
        Ok(())
    }

    /// Whether the log is long enough for a rewrite.
    pub fn has_grown(&self) -> bool {
        self.length > REWRITE_AT.max(self.snapshot.saturating_mul(REWRITE_GROWTH))
    }

    /// Replaces the file by one that starts with a snapshot of `state`, the result of all entries.
    ///
    /// # Errors
    /// If the disk fails. Either the old file stays in use, or the log accepts no more entries.
    pub fn rewrite(&mut self, state: &State) -> Result<(), LogError> {
        let (file, bytes) = file::blocking(|| self.write_next(state))
            .map_err(|source| self.error("cannot rewrite", source))?;
        let length = bytes.len() as u64;
        self.copy = Copy::of(&self.path, &bytes);
        (self.file, self.length, self.snapshot) = (file, length, length);
        let renamed = file::blocking(|| file::sync_parent(&self.path));
        // Without the sync, a crash may restore the old file and lose later entries.
        self.broken = renamed.is_err();
        renamed.map_err(|source| self.error("cannot rewrite", source))
    }

    fn write_next(&self, state: &State) -> io::Result<(File, Vec<u8>)> {
        let bytes = [&MAGIC_REWRITTEN[..], &encode(&RecordRef::Snapshot(state))?].concat();
        let file = file::replace_through(&next_of(&self.path), &self.path, |file| {
            file.write_all(&bytes)?;
            failpoint!("local.log.rewrite.written");
            Ok(())
        })?;
        failpoint!("local.log.rewrite.renamed");
        Ok((file, bytes))
    }

    /// Truncates the file after its last complete record.
    fn cut(&mut self) -> io::Result<()> {
        if self.length == 0 {
            self.file.set_len(0)?;
            self.file.rewind()?;
            self.file.write_all(MAGIC)?;
            self.length = MAGIC.len() as u64;
        }
        self.file.set_len(self.length)?;
        self.file.seek(SeekFrom::Start(self.length))?;
        self.file.sync_all()?;
        file::sync_parent(&self.path)
    }

    fn error(&self, what: &'static str, source: io::Error) -> LogError {
        LogError::Io { what, path: self.path.clone(), source }
    }
}

/// Replaces a damaged or truncated log by its copy, and keeps the damaged file next to it.
fn restore(path: &Path) -> Result<(), LogError> {
    let at = |what, source| LogError::Io { what, path: path.to_owned(), source };
    let log = match fs::read(path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            return Err(at("cannot read", source));
        }
        read => read.unwrap_or_default(),
    };
    let copy = Copy::read(path);
    let whole = recover(&log, path).map(|found| found.length);
    let Ok(found) = recover(&copy, path) else { return Ok(()) };
    // The copy is written after the log, so every complete record in the copy was in the log.
    let lost = |length: u64| {
        let kept = &log[..usize::try_from(length).unwrap_or(log.len())];
        found.length > length && copy.starts_with(kept)
    };
    if whole.is_ok_and(|length| !lost(length)) {
        return Ok(());
    }
    // A copy without a record adds nothing to the log.
    if found.state.revision() == 0 && found.snapshot == 0 {
        return Ok(());
    }
    let damaged = path.with_extension("damaged");
    file::replace(&damaged, &log).map_err(|source| at("cannot keep the damaged", source))?;
    file::replace(path, &copy).map_err(|source| at("cannot restore", source))?;
    tracing::error!(path = %path.display(), kept = %damaged.display(), "restored the damaged log of this node's own containers from its copy");
    Ok(())
}

fn next_of(path: &Path) -> PathBuf {
    path.with_extension("new")
}

fn encode(record: &RecordRef<'_>) -> io::Result<Vec<u8>> {
    let mut out = vec![0; HEAD];
    out.extend(rmp_serde::to_vec_named(record).map_err(io::Error::other)?);
    let length = out.len() - HEAD;
    let short = u32::try_from(length).ok().filter(|_| length <= RECORD_MAX);
    let short = short.ok_or_else(|| io::Error::other("record is too long"))?;
    let sum = crc32fast::hash(&out[HEAD..]);
    out[..4].copy_from_slice(&short.to_be_bytes());
    out[4..8].copy_from_slice(&sum.to_be_bytes());
    let head = crc32fast::hash(&out[..8]);
    out[8..HEAD].copy_from_slice(&head.to_be_bytes());
    Ok(out)
}

/// Returns the state in the bytes of a log file, and the length of its complete records.
pub fn state_of(bytes: &[u8]) -> Result<(State, u64), LogError> {
    recover(bytes, Path::new(FILE)).map(|found| (found.state, found.length))
}

struct Recovered {
    state: State,
    length: u64,
    snapshot: u64,
}

fn recover(bytes: &[u8], path: &Path) -> Result<Recovered, LogError> {
    let unknown = || LogError::Unknown { path: path.to_owned() };
    let mut found = Recovered { state: State::default(), length: 0, snapshot: 0 };
    if bytes.len() < MAGIC.len() {
        // The very first write was interrupted.
        let torn = MAGIC.starts_with(bytes) || bytes.iter().all(|byte| *byte == 0);
        return if torn { Ok(found) } else { Err(unknown()) };
    }
    let rewritten = bytes.starts_with(MAGIC_REWRITTEN);
    if !rewritten && !bytes.starts_with(MAGIC) {
        return if bytes.iter().all(|byte| *byte == 0) { Ok(found) } else { Err(unknown()) };
    }
    let mut at = MAGIC.len();
    while let Some(body) = body_at(bytes, at) {
        at += HEAD + body.len();
        // A record with a valid checksum that does not parse comes from another version.
        match weft_proto::msgpack::decode(body).map_err(|_| unknown())? {
            Record::Snapshot(state) => {
                (found.state, found.snapshot) = (*state, at as u64);
            }
            Record::Entries(entries) => {
                for entry in &entries {
                    found.state.apply(found.state.revision() + 1, entry);
                }
            }
        }
    }
    found.length = at as u64;
    let lost = rewritten && found.snapshot == 0;
    if lost || (at + 1..bytes.len()).any(|later| body_at(bytes, later).is_some()) {
        return Err(LogError::Damaged { path: path.to_owned(), at: found.length });
    }
    Ok(found)
}

/// Returns the body of the record at `at`, if it is complete.
fn body_at(bytes: &[u8], at: usize) -> Option<&[u8]> {
    let head = bytes.get(at..at + HEAD)?;
    let number = |from: usize| Some(u32::from_be_bytes(head[from..from + 4].try_into().ok()?));
    if crc32fast::hash(&head[..8]) != number(8)? {
        return None;
    }
    let length = usize::try_from(number(0)?).ok().filter(|length| *length <= RECORD_MAX)?;
    let body = bytes.get(at + HEAD..(at + HEAD).checked_add(length)?)?;
    (crc32fast::hash(body) == number(4)?).then_some(body)
}
