//! A container's output as its readers get it.

use std::time::SystemTime;

use bytes::Bytes;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputStream {
    Stdout,
    Stderr,
}

/// Output of one stream. The log files contain it as read from the container's pipe; a reader gets
/// whole lines, or a part of a very long one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogRecord {
    pub time: SystemTime,
    pub stream: OutputStream,
    pub data: Bytes,
    /// Whether this is a line of Weft's own, about missing output.
    pub notice: bool,
}

impl LogRecord {
    pub(crate) fn new(time: SystemTime, stream: OutputStream, data: Bytes) -> Self {
        Self { time, stream, data, notice: false }
    }
}
