//! Reader of the logs that `weft-shim` writes. Where output is missing, it inserts a notice.

mod files;
pub(super) mod format;
mod lines;
mod record;

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use tokio::sync::mpsc;

use crate::log_driver::LogDetails;
use files::Reader;
pub(crate) use files::numbered;
use format::{Gap, Piece, Rest};
use lines::Lines;
pub use record::{LogRecord, OutputStream};

/// Interval at which a follower checks for new output.
pub(super) const FOLLOW_POLL: Duration = Duration::from_millis(50);
const QUEUE: usize = 8;

#[derive(Clone, Copy, Debug, Default)]
pub struct LogQuery {
    /// Continue until the container has ended.
    pub follow: bool,
    /// Only the last lines.
    pub tail: Option<usize>,
    /// Only lines that ended at or after this time.
    pub since: Option<SystemTime>,
}

impl LogQuery {
    fn wants(&self, record: &LogRecord) -> bool {
        self.since.is_none_or(|since| record.time >= since)
    }
}

/// Why a log was not read whole.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error("failed to read the output: {0}")]
    Read(#[from] io::Error),
    #[error("the output is incomplete: log files were rotated out before they were read")]
    Overtaken,
}

/// Ordered log records. Dropping it stops the reader.
#[derive(Debug)]
pub struct LogStream {
    records: mpsc::Receiver<Result<LogRecord, LogError>>,
    pub details: LogDetails,
}

impl LogStream {
    /// Returns the next record, or `None` at the end.
    pub async fn next(&mut self) -> Option<Result<LogRecord, LogError>> {
        self.records.recv().await
    }
}

/// Starts reading. `ended` resolves when nothing more will be written.
pub(super) fn stream(
    log: PathBuf,
    query: LogQuery,
    details: LogDetails,
    ended: impl Future<Output = ()> + Send + 'static,
) -> LogStream {
    let (sender, records) = mpsc::channel(QUEUE);
    tokio::spawn(async move {
        let past = query.tail.map(|_| VecDeque::new());
        let (reader, lines) = (Reader::new(log), Lines::default());
        let mut pump = Pump { reader, lines, query, past, overtaken: false, sender: &sender };
        tokio::select! {
            result = pump.run(ended) => if let Err(error) = result {
                // Fails only if the receiver was dropped.
                let _ = sender.send(Err(error)).await;
            },
            () = sender.closed() => {}
        }
    });
    LogStream { records, details }
}

struct Pump<'a> {
    reader: Reader,
    lines: Lines,
    query: LogQuery,
    /// The last lines so far, until the end of the existing output is found.
    past: Option<VecDeque<LogRecord>>,
    overtaken: bool,
    sender: &'a mpsc::Sender<Result<LogRecord, LogError>>,
}

impl Pump<'_> {
    async fn run(&mut self, ended: impl Future<Output = ()>) -> Result<(), LogError> {
        self.read_to_end(Rest::NotYet).await?;
        if self.query.follow {
            self.send_past().await;
            tokio::pin!(ended);
            while tokio::time::timeout(FOLLOW_POLL, &mut ended).await.is_err() {
                if !self.reader.is_idle() {
                    self.read_to_end(Rest::NotYet).await?;
                }
            }
            self.read_to_end(Rest::Nothing).await?;
        } else if self.reader.is_within_record() {
            // A record that is being written is complete in a moment; a torn one stays as it is.
            tokio::time::sleep(FOLLOW_POLL).await;
            if self.reader.is_idle() {
                self.read_to_end(Rest::Nothing).await?;
            }
        }
        let mut open: Vec<_> = self.lines.finish().collect();
        open.retain(|record| self.query.wants(record));
        if let (Some(past), Some(lines)) = (&mut self.past, self.query.tail) {
            // The unfinished line of each stream counts.
            keep_lines(past, lines.saturating_sub(open.len()));
            open.drain(..open.len().saturating_sub(lines));
        }
        self.send_past().await;
        self.send(open).await;
        if self.overtaken { Err(LogError::Overtaken) } else { Ok(()) }
    }

    async fn read_to_end(&mut self, at_end: Rest) -> io::Result<()> {
        loop {
            let spare = Reader::new(self.reader.path.clone());
            let mut reader = std::mem::replace(&mut self.reader, spare);
            let read = tokio::task::spawn_blocking(move || (reader.batch(at_end), reader));
            let (pieces, reader) = read.await.map_err(io::Error::other)?;
            self.reader = reader;
            let pieces = pieces?;
            if pieces.is_empty() {
                return Ok(());
            }
            self.overtaken |= self.past.is_none() && pieces.contains(&Piece::Gap(Gap::Overtaken));
            let records = self.lines.join(pieces);
            self.pass_on(records).await;
        }
    }

    async fn pass_on(&mut self, mut records: Vec<LogRecord>) {
        records.retain(|record| self.query.wants(record));
        let (Some(past), Some(lines)) = (&mut self.past, self.query.tail) else {
            return self.send(records).await;
        };
        past.extend(records);
        keep_lines(past, lines);
    }

    async fn send_past(&mut self) {
        let past = self.past.take().unwrap_or_default();
        self.send(past).await;
    }

    async fn send(&self, records: impl IntoIterator<Item = LogRecord>) {
        for record in records {
            // Without a receiver, `stream` ends the work.
            let _ = self.sender.send(Ok(record)).await;
        }
    }
}

/// Removes everything before the last `lines` lines. An unfinished last line counts as one,
/// and notices do not count.
fn keep_lines(records: &mut VecDeque<LogRecord>, lines: usize) {
    let ends = |r: &LogRecord| r.data.iter().filter(|b| !r.notice && **b == b'\n').count();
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

#[cfg(test)]
mod tests;
