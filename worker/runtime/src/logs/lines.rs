//! The assembly of lines from records that were read in pieces.

use std::time::SystemTime;

use bytes::BytesMut;

use super::format::{Gap, Piece};
use super::{LogRecord, OutputStream};

/// Maximum buffered bytes of an unfinished line. A longer line continues in the next record.
const HELD: usize = 1 << 20;

/// Joins pieces of output. Each returned record has complete lines of one stream, with the time at
/// which the last of them ended.
#[derive(Debug, Default)]
pub(super) struct Lines {
    /// Unfinished lines of standard output and standard error.
    open: [Option<Unfinished>; 2],
    /// Whether each stream has had output.
    begun: [bool; 2],
    /// Time of the last piece.
    time: Option<SystemTime>,
}

/// The start of a line, with the time of its last piece.
#[derive(Debug)]
struct Unfinished {
    time: SystemTime,
    stream: OutputStream,
    data: BytesMut,
}

impl Lines {
    /// Adds pieces and returns the lines that they complete.
    pub(super) fn join(&mut self, pieces: Vec<Piece>) -> Vec<LogRecord> {
        let mut lines = Vec::with_capacity(pieces.len());
        for piece in pieces {
            match piece {
                Piece::Output { mut record, within_line, .. } => {
                    self.time = Some(record.time);
                    let is_first =
                        !std::mem::replace(&mut self.begun[record.stream as usize], true);
                    if is_first
                        && within_line
                        && let Some(end) = record.data.iter().position(|byte| *byte == b'\n')
                    {
                        // The beginning of this line was rotated out.
                        record.data = record.data.slice(end + 1..);
                    }
                    lines.extend(self.push(record));
                }
                Piece::Run => lines.extend(self.end_lines()),
                Piece::Gap(gap) => {
                    lines.extend(self.end_lines());
                    lines.push(self.notice(gap));
                }
            }
        }
        lines
    }

    fn notice(&self, gap: Gap) -> LogRecord {
        let text = match gap {
            Gap::Damaged => "weft: a damaged part of the log is missing here\n",
            Gap::NotWritten => "weft: output is missing here: the disk was full or has failed\n",
            Gap::Overtaken => {
                "weft: output is missing here: it was rotated out before it was read\n"
            }
        };
        let time = self.time.unwrap_or(SystemTime::UNIX_EPOCH);
        LogRecord { time, stream: OutputStream::Stderr, data: text.into(), notice: true }
    }

    fn push(&mut self, piece: LogRecord) -> Option<LogRecord> {
        let open = &mut self.open[piece.stream as usize];
        let LogRecord { time, stream, data, .. } = piece;
        let held = open.take().map(|begun| begun.data).unwrap_or_default();
        // The held bytes have no line break, so only the piece is searched.
        let end = match data.iter().rposition(|byte| *byte == b'\n') {
            Some(last) => last + 1,
            None if held.len() + data.len() > HELD => data.len(),
            None => 0,
        };
        let joined = |mut start: BytesMut, more: &[u8]| {
            start.extend_from_slice(more);
            start
        };
        let (lines, rest) = match (end, held.is_empty()) {
            (0, _) => (None, joined(held, &data)),
            (_, true) => (Some(data.slice(..end)), BytesMut::from(&data[end..])),
            (_, false) => (Some(joined(held, &data[..end]).freeze()), BytesMut::from(&data[end..])),
        };
        *open = (!rest.is_empty()).then_some(Unfinished { time, stream, data: rest });
        lines.map(|data| LogRecord::new(time, stream, data))
    }

    /// Ends the unfinished lines, since the next output does not continue them.
    fn end_lines(&mut self) -> impl Iterator<Item = LogRecord> {
        self.finish()
            .map(|line| LogRecord { data: [&line.data[..], b"\n"].concat().into(), ..line })
    }

    /// Returns the unfinished lines at the end of the output.
    pub(super) fn finish(&mut self) -> impl Iterator<Item = LogRecord> {
        let mut rest: Vec<_> = self.open.iter_mut().filter_map(Option::take).collect();
        rest.sort_by_key(|line| line.time);
        rest.into_iter().map(|line| LogRecord::new(line.time, line.stream, line.data.freeze()))
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use proptest::prelude::*;

    use super::*;

    fn piece(at: u64, stream: OutputStream, data: &str) -> LogRecord {
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(at);
        LogRecord::new(time, stream, bytes::Bytes::copy_from_slice(data.as_bytes()))
    }

    #[test]
    fn pieces_of_a_line_are_joined_with_the_time_of_its_end() {
        use OutputStream::{Stderr, Stdout};
        let mut lines = Lines::default();
        assert_eq!(lines.push(piece(1, Stdout, "50%...")), None);
        assert_eq!(lines.push(piece(2, Stderr, "oops\n")), Some(piece(2, Stderr, "oops\n")));
        let both = lines.push(piece(3, Stdout, "100%\nnext\nlast"));
        assert_eq!(both, Some(piece(3, Stdout, "50%...100%\nnext\n")));
        assert_eq!(lines.finish().collect::<Vec<_>>(), [piece(3, Stdout, "last")]);
        lines.push(piece(4, Stderr, "fatal"));
        assert_eq!(lines.end_lines().collect::<Vec<_>>(), [piece(4, Stderr, "fatal\n")]);
        assert_eq!(lines.finish().count(), 0);
    }

    proptest! {
        #[test]
        fn all_bytes_are_kept(pieces in prop::collection::vec("[ab\n]{1,6}", 0..12)) {
            let mut lines = Lines::default();
            let mut out = Vec::new();
            for text in &pieces {
                let line = lines.push(piece(0, OutputStream::Stdout, text));
                prop_assert!(line.iter().all(|line| line.data.ends_with(b"\n")));
                out.extend(line);
            }
            out.extend(lines.finish());
            let said: Vec<u8> = out.iter().flat_map(|line| line.data.to_vec()).collect();
            prop_assert_eq!(said, pieces.concat().into_bytes());
        }
    }

    /// With a copy of the held bytes for each piece, this would take many minutes.
    #[test]
    fn line_may_come_byte_by_byte() {
        let mut lines = Lines::default();
        let byte = piece(0, OutputStream::Stdout, "x");
        let line = (0..=HELD).find_map(|_| lines.push(byte.clone())).expect("too long to hold");
        assert_eq!(line.data.len(), HELD + 1);
    }

    #[test]
    fn unfinished_line_is_flushed_when_too_long() {
        let mut lines = Lines::default();
        let half = "x".repeat(HELD / 2 + 1);
        assert_eq!(lines.push(piece(0, OutputStream::Stdout, &half)), None);
        let long = lines.push(piece(0, OutputStream::Stdout, &half)).expect("too long to hold");
        assert_eq!(long.data.len(), 2 * half.len());
    }
}
