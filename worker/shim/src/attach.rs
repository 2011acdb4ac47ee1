//! Clients that are attached to the container's main process.
//!
//! Each has a socket (SOCK_SEQPACKET). The shim sends the log's records, one per packet: a header
//! as in the log, then the data. The client sends input, and shuts down its sending side to close
//! the input. When the container has ended and all output was sent, a client that has asked for it
//! gets a header of stream 3, and the socket is closed.
//!
//! The container's output is not read while a client is behind, so a slow client slows the
//! container down as a pipe does. The container's end waits for no client.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use crate::log::{self, Header};
use crate::sys;

pub const MAX_ATTACHED: usize = 64;
/// Maximum bytes of an input packet; the daemon sends no larger ones.
const INPUT: usize = 4 << 10;
/// Stream number of the record that follows all output.
const END: u8 = 3;
/// Size of a socket's buffer after the container's end: more than its pipes can have held.
const LAST_BUFFER: libc::c_int = 8 << 20;

pub struct Attached {
    socket: OwnedFd,
    /// Records for which the socket had no room: one read of each stream, or the contents of the
    /// pipes after the container's end.
    backlog: VecDeque<(Header, Vec<u8>)>,
    wants_end: bool,
    /// Accepts no more output.
    output_closed: bool,
    /// May still send input.
    input_open: bool,
    /// The client has closed the socket, which may still contain input.
    hung_up: bool,
    /// Input that the main process has not read yet.
    input: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum InputProgress {
    Nothing,
    /// The client has closed its input.
    Ended,
    /// The main process has closed its input.
    Refused,
}

impl Attached {
    pub fn new(socket: OwnedFd, input_open: bool, wants_end: bool) -> Self {
        Self {
            socket,
            backlog: VecDeque::new(),
            wants_end,
            output_closed: false,
            input_open,
            hung_up: false,
            input: Vec::new(),
        }
    }

    /// Returns the events to poll for. `open` tells whether the main process has an input.
    pub fn polled(&self, open: bool) -> libc::pollfd {
        let mut events = 0;
        if open && self.input_open && self.input.is_empty() {
            events |= libc::POLLIN;
        }
        if self.behind() {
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

    pub fn behind(&self) -> bool {
        !self.backlog.is_empty()
    }

    pub fn is_done(&self, ended: bool) -> bool {
        let fed = ended || !self.input_open;
        let told = self.output_closed || self.hung_up || (ended && !self.behind());
        fed && told
    }

    pub fn ready(&mut self, events: libc::c_short) {
        if events & (libc::POLLHUP | libc::POLLERR) != 0 {
            self.hung_up = true;
            self.close_output();
        }
    }

    fn close_output(&mut self) {
        self.output_closed = true;
        self.backlog = VecDeque::new();
    }

    /// Sends a record, or keeps it until the socket has room.
    pub fn offer(&mut self, header: &Header, data: &[u8]) {
        if !self.output_closed {
            self.backlog.push_back((*header, data.to_vec()));
            self.catch_up();
        }
    }

    /// Sends waiting records, as far as the socket accepts them.
    pub fn catch_up(&mut self) {
        while let Some((header, data)) = self.backlog.front() {
            match sys::send_parts(self.socket.as_raw_fd(), header, data) {
                Ok(()) => drop(self.backlog.pop_front()),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(_) => return self.close_output(),
            }
        }
    }

    /// Leaves the rest of the output in the socket, where it outlives the shim.
    pub fn finish(&mut self) {
        self.refuse_input();
        sys::enlarge_send_buffer(&self.socket, LAST_BUFFER);
        if self.wants_end {
            self.offer(&log::header(0, END, &[]), &[]);
        }
        self.catch_up();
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
