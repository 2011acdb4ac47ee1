//! Clients that are attached to the container's main process.
//!
//! Each has a socket (SOCK_SEQPACKET). The shim sends the log's records, one per packet: a header
//! as in the log, then the data. A record of stream 0 has the number of log bytes (a u64) that the
//! client has missed. The client sends input, and shuts down its sending side to close the input.
//! The socket is closed when the container has ended and all output was sent.
//!
//! Nothing waits for a client: a slow one keeps its position in the log and continues from there.
//! It misses what was rotated out meanwhile.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use crate::log::{HEADER, Header, Log};
use crate::sys;

/// Maximum number of attached clients.
pub const MAX_ATTACHED: usize = 64;
/// Maximum bytes of an input packet; the daemon sends no larger ones.
const INPUT: usize = 4 << 10;
/// Records sent to a client that catches up, before others get their turn.
const RECORDS: usize = 16;
/// Stream number of a record that reports lost output.
const LOST: u8 = 0;

pub struct Attached {
    socket: OwnedFd,
    /// Position in the log of the next record to send.
    at: u64,
    /// Lost bytes of the log that have not been reported yet.
    lost: u64,
    /// Accepts no more output.
    output_closed: bool,
    /// May still send input.
    input_open: bool,
    /// The client has closed the socket, which may still contain input.
    hung_up: bool,
    /// Input that the main process has not read yet.
    input: Vec<u8>,
}

/// Result of forwarding input.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum InputProgress {
    Nothing,
    /// The client has closed its input.
    Ended,
    /// The main process has closed its input.
    Refused,
}

impl Attached {
    pub fn new(socket: OwnedFd, input_open: bool, log: &Log) -> Self {
        Self {
            socket,
            at: log.end(),
            lost: 0,
            output_closed: false,
            input_open,
            hung_up: false,
            input: Vec::new(),
        }
    }

    /// Returns the events to poll for. `open` tells whether the main process has an input.
    pub fn polled(&self, log: &Log, open: bool) -> libc::pollfd {
        let mut events = 0;
        if open && self.input_open && self.input.is_empty() {
            events |= libc::POLLIN;
        }
        if self.behind(log) {
            events |= libc::POLLOUT;
        }
        // A closed socket is always ready.
        let fd = if self.hung_up { -1 } else { self.socket.as_raw_fd() };
        libc::pollfd { fd, events, revents: 0 }
    }

    /// Whether there is input that waits for the main process.
    pub fn has_pending_input(&self) -> bool {
        !self.input.is_empty()
    }

    pub fn behind(&self, log: &Log) -> bool {
        !self.output_closed && (self.lost > 0 || self.at != log.end())
    }

    /// Whether the client is finished.
    pub fn is_done(&self, log: &Log, ended: bool) -> bool {
        let fed = ended || !self.input_open;
        let told = self.output_closed || self.hung_up || (ended && !self.behind(log));
        fed && told
    }

    pub fn ready(&mut self, events: libc::c_short) {
        if events & (libc::POLLHUP | libc::POLLERR) != 0 {
            self.hung_up = true;
            self.output_closed = true;
        }
    }

    /// Sends a new record, unless the client is behind. `from` and `to` are the ends of the log
    /// before and after the record.
    pub fn offer(&mut self, from: u64, to: u64, header: &Header, data: &[u8]) {
        if self.output_closed || self.at != from || self.lost > 0 {
            return;
        }
        match self.send(header, data) {
            Sent::Whole => self.at = to,
            // The record is not in the log, so it cannot be sent later.
            Sent::Later if from == to => self.lost += data.len() as u64,
            Sent::Later | Sent::Never => {}
        }
    }

    /// Sends records that the client has missed, as far as its socket accepts them.
    pub fn catch_up(&mut self, log: &Log, buffer: &mut [u8]) {
        for _ in 0..RECORDS {
            if !self.behind(log) {
                return;
            }
            let skipped = log.first().saturating_sub(self.at);
            self.at += skipped;
            self.lost += skipped;
            if self.lost > 0 {
                let mut header = [0; HEADER];
                header[12] = LOST;
                match self.send(&header, &self.lost.to_le_bytes()) {
                    Sent::Whole => self.lost = 0,
                    Sent::Later | Sent::Never => return,
                }
                continue;
            }
            let Ok((header, n)) = log.read(self.at, buffer) else {
                // The log files were modified. Continue with new records.
                self.lost += log.end() - self.at;
                self.at = log.end();
                continue;
            };
            match self.send(&header, &buffer[..n]) {
                Sent::Whole => self.at += (HEADER + n) as u64,
                Sent::Later | Sent::Never => return,
            }
        }
    }

    fn send(&mut self, header: &Header, data: &[u8]) -> Sent {
        match sys::send_parts(self.socket.as_raw_fd(), header, data) {
            Ok(()) => Sent::Whole,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Sent::Later,
            Err(_) => {
                self.output_closed = true;
                Sent::Never
            }
        }
    }

    /// Forwards input from the client to the main process.
    pub fn feed(&mut self, stdin: RawFd) -> InputProgress {
        while self.input_open {
            if self.input.is_empty() && !self.take_input() {
                return if self.input_open { InputProgress::Nothing } else { InputProgress::Ended };
            }
            if self.input.is_empty() {
                return InputProgress::Nothing;
            }
            match sys::write_some(stdin, &self.input) {
                Ok(Some(n)) if n == self.input.len() => self.input = Vec::new(),
                Ok(Some(n)) => drop(self.input.drain(..n)),
                Ok(None) => return InputProgress::Nothing,
                Err(_) => return InputProgress::Refused,
            }
        }
        InputProgress::Nothing
    }

    /// Reads input from the client. Returns `false` if there is none.
    fn take_input(&mut self) -> bool {
        let mut buffer = [0u8; INPUT];
        match sys::read_some(self.socket.as_raw_fd(), &mut buffer) {
            Ok(Some(n)) if n > 0 => {
                self.input.extend_from_slice(&buffer[..n]);
                true
            }
            Ok(None) => false,
            Ok(Some(_)) | Err(_) => {
                self.input_open = false;
                false
            }
        }
    }

    /// Rejects further input, so that the client's next packet fails.
    pub fn refuse_input(&mut self) {
        self.input_open = false;
        self.input = Vec::new();
        sys::shut_reading(&self.socket);
    }
}

enum Sent {
    Whole,
    Later,
    Never,
}
