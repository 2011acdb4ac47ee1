//! Reader of the logs that `weft-shim` writes. `shim/src/log.rs` defines the format and the
//! rotation.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use tokio::sync::mpsc;

use super::lines::{Lines, LogRecord, OutputStream};

const HEADER: usize = 16;
/// Maximum length of a record: one read of the shim.
const MAX_RECORD: usize = 1 << 20;
/// Interval at which a follower checks for new output.
const FOLLOW_POLL: Duration = Duration::from_millis(50);
/// Queued records for one reader.
const QUEUE: usize = 64;
/// Bytes read from a file at once.
const CHUNK: usize = 256 << 10;

/// Selection of log records.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogQuery {
    /// Continue until the container has ended.
    pub follow: bool,
    /// Only the last lines.
    pub tail: Option<usize>,
    /// Only lines that ended at or after this time.
    pub since: Option<SystemTime>,
}

/// Ordered log records. Dropping it stops the reader.
#[derive(Debug)]
pub struct LogStream {
    records: mpsc::Receiver<io::Result<LogRecord>>,
}

impl LogStream {
    /// Returns the next record, or `None` at the end.
    pub async fn next(&mut self) -> Option<io::Result<LogRecord>> {
        self.records.recv().await
    }
}

/// Starts reading. `ended` resolves when nothing more will be written.
pub(super) fn stream(
    log: PathBuf,
    query: LogQuery,
    ended: impl Future<Output = ()> + Send + 'static,
) -> LogStream {
    let (sender, records) = mpsc::channel(QUEUE);
    tokio::spawn(async move {
        // Fails only if the receiver was dropped.
        let _ = pump(Reader::new(log), query, ended, &sender).await;
    });
    LogStream { records }
}

struct ReaderGone;

async fn pump(
    mut reader: Reader,
    query: LogQuery,
    ended: impl Future<Output = ()>,
    sender: &mpsc::Sender<io::Result<LogRecord>>,
) -> Result<(), ReaderGone> {
    let (mut past, mut lines) = (VecDeque::new(), Lines::default());
    let wanted = |record: &LogRecord| query.since.is_none_or(|since| record.time >= since);
    loop {
        let (back, batch) = batch(reader).await;
        reader = back;
        match batch {
            Ok(records) if records.is_empty() => break,
            Ok(records) => {
                let records = lines.join(records).into_iter().filter(wanted);
                match query.tail {
                    Some(count) => {
                        past.extend(records);
                        keep_lines(&mut past, count);
                    }
                    None => send(sender, records).await?,
                }
            }
            Err(error) => return fail(sender, error).await,
        }
    }
    if !query.follow {
        let (open, count) = (lines.finish().filter(wanted), query.tail.unwrap_or(usize::MAX));
        let open: Vec<_> = open.collect();
        keep_lines(&mut past, count.saturating_sub(open.len()));
        let surplus = open.len().saturating_sub(count);
        past.extend(open.into_iter().skip(surplus));
        return send(sender, past).await;
    }
    send(sender, past).await?;
    tokio::pin!(ended);
    let mut last_look = false;
    loop {
        let (back, batch) = batch(reader).await;
        reader = back;
        let records = match batch {
            Ok(records) => records,
            Err(error) => return fail(sender, error).await,
        };
        if records.is_empty() {
            if last_look {
                return send(sender, lines.finish().filter(wanted)).await;
            }
            tokio::select! {
                () = &mut ended => last_look = true,
                () = tokio::time::sleep(FOLLOW_POLL) => {}
                () = sender.closed() => return Err(ReaderGone),
            }
        }
        send(sender, lines.join(records).into_iter().filter(wanted)).await?;
    }
}

async fn batch(mut reader: Reader) -> (Reader, io::Result<Vec<LogRecord>>) {
    let path = reader.path.clone();
    let read = tokio::task::spawn_blocking(move || {
        let records = reader.batch();
        (reader, records)
    });
    // The task does not panic, and is aborted only with the runtime, when there is no reader.
    read.await.unwrap_or_else(|error| (Reader::new(path), Err(io::Error::other(error))))
}

async fn send(
    sender: &mpsc::Sender<io::Result<LogRecord>>,
    records: impl IntoIterator<Item = LogRecord>,
) -> Result<(), ReaderGone> {
    for record in records {
        sender.send(Ok(record)).await.map_err(|_| ReaderGone)?;
    }
    Ok(())
}

async fn fail(
    sender: &mpsc::Sender<io::Result<LogRecord>>,
    error: io::Error,
) -> Result<(), ReaderGone> {
    sender.send(Err(error)).await.map_err(|_| ReaderGone)
}

/// Removes everything before the last `lines` lines. An unfinished last line counts as one.
fn keep_lines(records: &mut VecDeque<LogRecord>, lines: usize) {
    let ends = |r: &LogRecord| r.data.iter().filter(|b| **b == b'\n').count();
    let open = records.back().is_some_and(|r| r.data.last() != Some(&b'\n'));
    let total = records.iter().map(ends).sum::<usize>() + usize::from(open);
    let mut surplus = total.saturating_sub(lines);
    while surplus > 0 {
        let Some(first) = records.front_mut() else { return };
        let here = ends(first);
        if here <= surplus {
            // What follows the last newline continues in the next record.
            let cut = first.data.iter().rposition(|b| *b == b'\n').map_or(0, |at| at + 1);
            let rest = first.data.slice(cut..);
            surplus -= here;
            if surplus > 0 || rest.is_empty() {
                records.pop_front();
            } else {
                first.data = rest;
            }
        } else {
            let nth = first.data.iter().enumerate().filter(|(_, b)| **b == b'\n').nth(surplus - 1);
            let cut = nth.map_or(0, |(at, _)| at + 1);
            first.data = first.data.slice(cut..);
            surplus = 0;
        }
    }
    if lines == 0 {
        records.clear();
    }
}

/// Reads the files from the oldest to the newest, and continues across rotations.
struct Reader {
    path: PathBuf,
    file: Option<File>,
    pending: Vec<u8>,
}

impl Reader {
    fn new(path: PathBuf) -> Self {
        Self { path, file: None, pending: Vec::new() }
    }

    /// Returns the next records; empty if there are none yet.
    fn batch(&mut self) -> io::Result<Vec<LogRecord>> {
        loop {
            let Some(file) = self.file.as_mut() else {
                match self.oldest() {
                    Some(oldest) => self.file = Some(oldest),
                    None => return Ok(Vec::new()),
                }
                continue;
            };
            // Checked before the read, so that everything written before a rotation is still read.
            let newer = newer_than(&self.path, file.metadata()?.ino());
            let n = file.take(CHUNK as u64).read_to_end(&mut self.pending)?;
            let records = parse(&mut self.pending)?;
            if !records.is_empty() {
                return Ok(records);
            }
            if n == 0 {
                match newer {
                    Some(newer) => {
                        self.file = Some(newer);
                        self.pending.clear();
                    }
                    None => return Ok(Vec::new()),
                }
            }
        }
    }

    fn oldest(&self) -> Option<File> {
        (0..=last_number(&self.path)).rev().find_map(|n| File::open(numbered(&self.path, n)).ok())
    }
}

fn newer_than(path: &Path, inode: u64) -> Option<File> {
    let mut newer = None;
    for file in (0..=last_number(path)).filter_map(|n| File::open(numbered(path, n)).ok()) {
        if file.metadata().is_ok_and(|meta| meta.ino() == inode) {
            break;
        }
        newer = Some(file);
    }
    // A file that was rotated out is older than all others.
    newer
}

/// Returns the number of the oldest file. During a rotation, one number may be missing.
fn last_number(path: &Path) -> usize {
    let exists = |n| numbered(path, n).exists();
    (1..).take_while(|n| exists(*n) || exists(n + 1)).count()
}

fn numbered(path: &Path, n: usize) -> PathBuf {
    if n == 0 {
        return path.to_owned();
    }
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{n}"));
    name.into()
}

/// Removes the complete records from `bytes` and returns them.
pub(super) fn parse(bytes: &mut Vec<u8>) -> io::Result<Vec<LogRecord>> {
    let mut out = Vec::new();
    let mut at = 0;
    while let Some(header) = bytes.get(at..at + HEADER) {
        let (time, rest) = header.split_at(8);
        let time = u64::from_le_bytes(time.try_into().unwrap_or_default());
        let length = u32::from_le_bytes([rest[0], rest[1], rest[2], rest[3]]) as usize;
        let stream = match rest[4] {
            1 => OutputStream::Stdout,
            2 => OutputStream::Stderr,
            other => return Err(broken(format!("stream {other}"))),
        };
        if length > MAX_RECORD {
            return Err(broken(format!("record of {length} B")));
        }
        let Some(data) = bytes.get(at + HEADER..at + HEADER + length) else { break };
        let time = SystemTime::UNIX_EPOCH + Duration::from_nanos(time);
        out.push(LogRecord { time, stream, data: Bytes::copy_from_slice(data) });
        at += HEADER + length;
    }
    bytes.drain(..at);
    Ok(out)
}

fn broken(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("container log is damaged: {what}"))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use proptest::prelude::*;

    use super::*;

    fn record(data: &str) -> LogRecord {
        LogRecord {
            time: SystemTime::UNIX_EPOCH,
            stream: OutputStream::Stdout,
            data: Bytes::copy_from_slice(data.as_bytes()),
        }
    }

    fn encoded(data: &[u8]) -> Vec<u8> {
        let mut out = 7u64.to_le_bytes().to_vec();
        out.extend((data.len() as u32).to_le_bytes());
        out.extend([2, 0, 0, 0]);
        out.extend(data);
        out
    }

    proptest! {
        #[test]
        fn tail_matches_the_tail_command(text in proptest::collection::vec("[ab\n]{1,6}", 0..8), lines in 0usize..6) {
            let mut records: VecDeque<LogRecord> = text.iter().map(|t| record(t)).collect();
            keep_lines(&mut records, lines);
            let got: String = records.iter().map(|r| String::from_utf8_lossy(&r.data).into_owned()).collect();
            let whole = text.concat();
            let all: Vec<&str> = whole.split_inclusive('\n').collect();
            let want = all[all.len().saturating_sub(lines)..].concat();
            prop_assert_eq!(got, want);
        }

        #[test]
        fn partial_record_waits_for_the_rest(data in proptest::collection::vec(any::<u8>(), 0..40), cut in 0usize..56) {
            let whole = encoded(&data);
            let cut = cut.min(whole.len());
            let mut bytes = whole[..cut].to_vec();
            let first = parse(&mut bytes).expect("good");
            prop_assert_eq!(first.len(), usize::from(cut == whole.len()));
            bytes.extend(&whole[cut..]);
            let second = parse(&mut bytes).expect("good");
            prop_assert_eq!(first.len() + second.len(), 1);
            prop_assert_eq!(&first.iter().chain(&second).next().expect("one").data[..], &data[..]);
        }
    }

    #[test]
    fn reader_continues_across_rotations() {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join("log");
        let add = |text: &str| {
            let mut file = File::options().append(true).create(true).open(&path).expect("open");
            file.write_all(&encoded(text.as_bytes())).expect("write");
        };
        let rotate = || {
            let _ = std::fs::rename(numbered(&path, 1), numbered(&path, 2));
            std::fs::rename(&path, numbered(&path, 1)).expect("rename");
        };
        let mut reader = Reader::new(path.clone());
        let mut read = || -> String {
            let mut out = String::new();
            loop {
                let batch = reader.batch().expect("good");
                if batch.is_empty() {
                    return out;
                }
                out.extend(batch.iter().map(|r| String::from_utf8_lossy(&r.data).into_owned()));
            }
        };
        assert_eq!(read(), "");
        add("a");
        rotate();
        add("b");
        assert_eq!(read(), "ab");
        add("c");
        rotate();
        add("d");
        rotate();
        add("e");
        assert_eq!(read(), "cde");
    }

    #[test]
    fn damaged_log_is_an_error() {
        let mut bytes = encoded(b"x");
        bytes[12] = 9;
        assert!(parse(&mut bytes).is_err());
    }
}
