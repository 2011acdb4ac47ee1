//! Reads the files of a log from the oldest to the newest, and continues across rotations.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::format::{CHUNK, Gap, Piece, Rest, Scanner};

pub(super) struct Reader {
    pub(super) path: PathBuf,
    current: Option<Current>,
    /// Number of the file that had the last output; 0 if it is not known.
    number: u16,
    /// The gap to report if the number of the current file does not follow that of the last one.
    jump: Option<Gap>,
}

struct Current {
    file: File,
    inode: u64,
    /// Start of the next record.
    offset: u64,
    /// End of the last read, which is beyond `offset` if a record was incomplete.
    seen: u64,
    scanner: Scanner,
}

impl Current {
    fn new(file: File) -> io::Result<Self> {
        let inode = file.metadata()?.ino();
        Ok(Self { file, inode, offset: 0, seen: 0, scanner: Scanner::default() })
    }

    /// Returns the next pieces; none at the end of the file, after which `at_end` follows.
    fn read(&mut self, at_end: Rest) -> io::Result<Vec<Piece>> {
        if self.file.metadata()?.len() < self.offset {
            // Somebody has emptied the file.
            self.offset = 0;
        }
        loop {
            let mut bytes = Vec::with_capacity(CHUNK);
            self.file.seek(SeekFrom::Start(self.offset))?;
            let length = (&self.file).take(CHUNK as u64).read_to_end(&mut bytes)?;
            self.seen = self.offset + length as u64;
            let rest = if length == CHUNK { Rest::More } else { at_end };
            // A short read would otherwise keep the whole buffer alive.
            bytes.shrink_to_fit();
            let mut bytes = Bytes::from(bytes);
            let pieces = self.scanner.scan(&mut bytes, rest);
            self.offset = self.seen - bytes.len() as u64;
            if !pieces.is_empty() || rest != Rest::More {
                return Ok(pieces);
            }
        }
    }
}

impl Reader {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, current: None, number: 0, jump: None }
    }

    /// Whether the newest file ends within a record.
    pub(super) fn is_within_record(&self) -> bool {
        self.current.as_ref().is_some_and(|current| current.offset < current.seen)
    }

    /// Whether the log is unchanged since the last batch, which was empty. Costs one `stat`.
    pub(super) fn is_idle(&self) -> bool {
        let now = fs::metadata(&self.path).ok().map(|meta| (meta.ino(), meta.len()));
        self.current.as_ref().is_some_and(|current| now == Some((current.inode, current.seen)))
    }

    /// Returns the next pieces; empty if there are none yet. `at_end` follows the newest file.
    pub(super) fn batch(&mut self, at_end: Rest) -> io::Result<Vec<Piece>> {
        loop {
            let Some(current) = &mut self.current else {
                let Some(oldest) = files(&self.path).last() else { return Ok(Vec::new()) };
                self.current = Some(Current::new(oldest)?);
                continue;
            };
            let mut pieces = current.read(Rest::NotYet)?;
            if pieces.is_empty() {
                // Before the last read, so that everything written before a rotation is in it.
                let newer = newer_than(&self.path, current.inode);
                pieces = current.read(if newer.is_some() { Rest::Nothing } else { at_end })?;
                if let Some((newer, jump)) = newer.filter(|_| pieces.is_empty()) {
                    (*current, self.jump) = (Current::new(newer)?, Some(jump));
                    continue;
                }
            }
            self.check_numbers(&mut pieces);
            return Ok(pieces);
        }
    }

    /// Adds a gap if files are missing before the pieces.
    fn check_numbers(&mut self, pieces: &mut Vec<Piece>) {
        let Some(first) = pieces.first() else { return };
        if let (Some(gap), Piece::Output { file, .. }) = (self.jump.take(), first)
            && self.number > 0
            && *file > 1
            && *file != self.number.checked_add(1).unwrap_or(2)
        {
            pieces.insert(0, Piece::Gap(gap));
        }
        self.number = match pieces.last() {
            Some(Piece::Output { file, .. }) => *file,
            _ => 0,
        };
    }
}

/// Returns the oldest file that is newer than `inode`, and the cause if files between are missing.
fn newer_than(path: &Path, inode: u64) -> Option<(File, Gap)> {
    let mut newer = None;
    for file in files(path) {
        if file.metadata().is_ok_and(|meta| meta.ino() == inode) {
            return Some((newer?, Gap::Damaged));
        }
        newer = Some(file);
    }
    // A file that was rotated out is older than all others.
    Some((newer?, Gap::Overtaken))
}

/// Opens the files, the newest first. During a rotation, one number may be missing.
fn files(path: &Path) -> impl Iterator<Item = File> {
    let exists = move |n| numbered(path, n).exists();
    let numbers = (0..).take_while(move |n| *n == 0 || exists(*n) || exists(n + 1));
    numbers.filter_map(move |n| File::open(numbered(path, n)).ok())
}

pub(crate) fn numbered(path: &Path, n: usize) -> PathBuf {
    if n == 0 {
        return path.to_owned();
    }
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{n}"));
    name.into()
}
