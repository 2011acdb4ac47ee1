//! A copy of the output for log collectors, line by line.

use crate::{Args, journal::Journal, json_log::JsonLog};

/// Length from which a line continues in the next entry.
const LINE_MAX: usize = 16 << 10;

enum Sink {
    Journal(Journal),
    Json(JsonLog),
}

pub struct Lines {
    sink: Sink,
    /// The unfinished line of each stream.
    pending: [Vec<u8>; 2],
}

impl Lines {
    /// Returns `None` if the log driver makes no copy.
    pub fn open(args: &Args) -> Result<Option<Self>, String> {
        let sink = match &args.log.journal {
            Some(fields) => Sink::Journal(Journal::open(fields)?),
            None if args.log.json => Sink::Json(JsonLog::open(args)),
            None => return Ok(None),
        };
        Ok(Some(Self { sink, pending: Default::default() }))
    }

    /// Passes on the complete lines of stream 1 or 2.
    pub fn write(&mut self, stream: u8, data: &[u8]) {
        let index = usize::from(stream - 1);
        for part in data.split_inclusive(|byte| *byte == b'\n') {
            let line = &mut self.pending[index];
            line.extend_from_slice(part);
            if part.ends_with(b"\n") || line.len() >= LINE_MAX {
                // The rest of a character may still come.
                let open = line.utf8_chunks().last().map_or(0, |chunk| chunk.invalid().len());
                let rest = line.split_off(line.len() - open);
                self.send(index);
                self.pending[index] = rest;
            }
        }
    }

    /// Passes on the unfinished lines.
    pub fn finish(&mut self) {
        for index in [0, 1] {
            if !self.pending[index].is_empty() {
                self.send(index);
            }
        }
    }

    fn send(&mut self, index: usize) {
        let line = std::mem::take(&mut self.pending[index]);
        match &mut self.sink {
            Sink::Journal(journal) => journal.send(index, &line),
            Sink::Json(file) => file.append(index, &line),
        }
    }
}
