//! Records of a log file, as `shim/src/log.rs` defines them.
//!
//! Records have no checksum. Damage is recognised by a header that cannot be one, and reading
//! continues at the next place that looks like a header.

use std::time::{Duration, SystemTime};

use bytes::Bytes;

use crate::{LogRecord, OutputStream};

const HEADER: usize = 16;
/// Maximum length of a record's data: one read of the shim.
const MAX_DATA: usize = 16 << 10;
/// Bytes to read at once. With a whole record, a hole and a header in them, a scan makes progress.
pub(super) const CHUNK: usize = 4 * MAX_DATA;

const LOST: u8 = 1;
const WITHIN_LINE: u8 = 2;
/// The mark of lost output on a disk that had no room for a header.
const HOLE: [u8; HEADER] = [0; HEADER];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Piece {
    Output {
        record: LogRecord,
        file: u16,
        within_line: bool,
    },
    /// Another run of the container begins.
    Run,
    Gap(Gap),
}

/// Why output is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Gap {
    Damaged,
    NotWritten,
    /// Files were deleted by the rotation before this reader got to them.
    Overtaken,
}

/// The content that follows the scanned bytes in their file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rest {
    More,
    /// Nothing yet; the shim may be in the middle of a record.
    NotYet,
    Nothing,
}

#[derive(Clone, Copy)]
struct Header {
    time: u64,
    length: usize,
    stream: OutputStream,
    file: u16,
    flags: u8,
}

impl Header {
    /// Returns the header at the start of `bytes`, if it can be one.
    fn parse(bytes: &[u8]) -> Option<Self> {
        let (time, rest) = bytes.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let &[stream, low, high, flags] = rest.first_chunk()?;
        let stream = match stream {
            1 => OutputStream::Stdout,
            2 => OutputStream::Stderr,
            _ => return None,
        };
        let (time, length) = (u64::from_le_bytes(*time), u32::from_le_bytes(*length) as usize);
        let file = u16::from_le_bytes([low, high]);
        let is_valid = time > 0 && length <= MAX_DATA && flags <= WITHIN_LINE;
        is_valid.then_some(Self { time, length, stream, file, flags })
    }

    fn piece(self, data: Bytes) -> Piece {
        let Self { time, stream, file, flags, .. } = self;
        if self.length == 0 {
            return if flags == LOST { Piece::Gap(Gap::NotWritten) } else { Piece::Run };
        }
        let record =
            LogRecord::new(SystemTime::UNIX_EPOCH + Duration::from_nanos(time), stream, data);
        Piece::Output { record, file, within_line: flags == WITHIN_LINE }
    }
}

/// Splits one file into pieces.
#[derive(Debug, Default)]
pub(crate) struct Scanner {
    /// Whether the last piece was a gap because of damage.
    in_damage: bool,
}

impl Scanner {
    /// Returns the pieces at the start of `bytes`, and removes them from it.
    pub(crate) fn scan(&mut self, bytes: &mut Bytes, rest: Rest) -> Vec<Piece> {
        let mut pieces = Vec::new();
        while let Some(length) = self.step(bytes, rest, &mut pieces) {
            *bytes = bytes.slice(length..);
        }
        pieces
    }

    /// Adds a record or a damaged part, and returns its length; `None` if more bytes are needed.
    fn step(&mut self, bytes: &Bytes, rest: Rest, pieces: &mut Vec<Piece>) -> Option<usize> {
        if bytes.is_empty() || (bytes.len() < HEADER && rest != Rest::Nothing) {
            return None;
        }
        if !self.in_damage && bytes.starts_with(&HOLE) {
            if bytes.len() < 2 * HEADER && rest == Rest::More {
                return None;
            }
            if is_boundary(bytes) {
                pieces.push(Piece::Gap(Gap::NotWritten));
                return Some(HEADER);
            }
            if bytes.len() < 2 * HEADER && rest == Rest::NotYet {
                return None;
            }
        }
        let Some(header) = Header::parse(bytes) else {
            self.damage(pieces);
            // A header may begin in the last bytes.
            let searched =
                if rest == Rest::Nothing { bytes.len() } else { bytes.len() - HEADER + 1 };
            return Some(find_header(bytes, 1, searched).unwrap_or(searched));
        };
        let end = HEADER + header.length;
        let after = bytes.get(end..);
        let is_last = after.is_none_or(|after| without_hole(after).len() < HEADER);
        if is_last && rest == Rest::More {
            return None;
        }
        if after.is_some_and(is_boundary) {
            self.in_damage = false;
            pieces.push(header.piece(bytes.slice(HEADER..end)));
            return Some(end);
        }
        // The record is torn or followed by damage. Later records may begin within its length.
        let next = find_header(bytes, HEADER, end.min(bytes.len()));
        if is_last && rest == Rest::NotYet {
            // The data of a record that is being written may look like a header, too.
            let is_run = |at| Header::parse(&bytes[at..]).is_some_and(|next| next.length == 0);
            if !next.is_some_and(is_run) {
                return None;
            }
        }
        let end = next.unwrap_or(end.min(bytes.len()));
        // Blocks that a power cut has lost read as zeros.
        let kept = bytes[HEADER..end].iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1);
        if kept > 0 {
            self.in_damage = false;
            pieces.push(header.piece(bytes.slice(HEADER..HEADER + kept)));
        }
        self.damage(pieces);
        Some(end)
    }

    fn damage(&mut self, pieces: &mut Vec<Piece>) {
        if !std::mem::replace(&mut self.in_damage, true) {
            pieces.push(Piece::Gap(Gap::Damaged));
        }
    }
}

/// Whether `bytes` are empty or begin with a header, apart from one hole. More zeros are damage.
fn is_boundary(bytes: &[u8]) -> bool {
    let next = without_hole(bytes);
    next.is_empty() || Header::parse(next).is_some()
}

fn without_hole(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(&HOLE).unwrap_or(bytes)
}

fn find_header(bytes: &[u8], from: usize, to: usize) -> Option<usize> {
    (from..to).find(|at| Header::parse(&bytes[*at..]).is_some())
}
