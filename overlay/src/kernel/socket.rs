//! Netlink socket for batches of changes, and for dumps.
//!
//! The kernel handles a request inside `send`, so its answer is ready when `send` returns: a
//! blocking socket on its own thread is enough, and a batch costs two system calls.

use std::cell::Cell;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use nix::sys::socket::{MsgFlags, send, setsockopt, sockopt};

use super::KernelError;
use super::codec::{self, Message, Received, get_u32};
use super::sys;
use super::uapi::{
    NETLINK_CAP_ACK, NLM_F_ACK, NLM_F_DUMP_INTR, NLMSG_DONE, NLMSG_ERROR, SOL_NETLINK,
};

/// The kernel builds dumps in pieces of up to 32 KiB; a larger buffer holds any single message.
const BUFFER: usize = 64 * 1024;
/// Most requests sent at once: at our message sizes they stay below the default send buffer
/// (212,992 bytes).
const BATCH: usize = 128;
/// Most bytes sent at once, for the same reason.
const BATCH_BYTES: usize = 96 * 1024;
/// Attempts to read a dump that changes while it is read.
const DUMP_TRIES: u32 = 5;
/// Requested size of the receive buffer. The answers of a dump never exceed it, nor do the acks of
/// a batch.
const RECEIVE_BUFFER: i32 = 1 << 20;
/// Requested size of the send buffer: an nftables transaction has to be sent as a whole.
const SEND_BUFFER: i32 = 8 << 20;

/// Timeout for an answer. It is normally ready when a request returns.
const ANSWER_SECONDS: i64 = 5;

/// Success, or an error number.
type Answer = Result<(), i32>;

/// A bound netlink socket of one protocol in one namespace.
#[derive(Debug)]
pub(crate) struct Socket {
    fd: OwnedFd,
    port: u32,
    sequence: u32,
}

thread_local! {
    /// The sockets of a thread share a buffer, because each container has two of them.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

struct Datagram {
    buffer: Vec<u8>,
    length: usize,
}

impl Datagram {
    fn bytes(&self) -> &[u8] {
        &self.buffer[..self.length]
    }
}

impl Drop for Datagram {
    fn drop(&mut self) {
        SPARE.set(std::mem::take(&mut self.buffer));
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

impl Socket {
    /// Opens a socket in the calling thread's namespace.
    pub(crate) fn open(protocol: i32) -> Result<Self, KernelError> {
        let fail = |error: io::Error| KernelError::io("netlink socket", &error);
        let (fd, port) = sys::netlink_socket(protocol).map_err(fail)?;
        // An ack need not contain the request.
        sys::set_option(&fd, SOL_NETLINK, NETLINK_CAP_ACK, 1).map_err(fail)?;
        // The default sizes are enough for all but huge tables.
        let _ = sys::set_buffer(&fd, sys::Buffer::Receive, RECEIVE_BUFFER);
        let _ = sys::set_buffer(&fd, sys::Buffer::Send, SEND_BUFFER);
        let patience = nix::sys::time::TimeVal::new(ANSWER_SECONDS, 0);
        setsockopt(&fd, sockopt::ReceiveTimeout, &patience).map_err(|errno| fail(errno.into()))?;
        Ok(Self { fd, port, sequence: 0 })
    }

    /// Wraps a socket whose other end answers in place of a kernel; `fd` must not block.
    pub(crate) fn over(fd: OwnedFd) -> Self {
        Self { fd, port: 0, sequence: 0 }
    }

    /// Enlarges the receive buffer, and lets a full one lose messages without an error.
    pub(crate) fn tolerate_bursts(&self, size: i32) {
        let _ = sys::set_buffer(&self.fd, sys::Buffer::Receive, size);
        let _ = sys::set_option(&self.fd, SOL_NETLINK, libc::NETLINK_NO_ENOBUFS, 1);
    }

    /// Returns the socket's own address, which notifications of its changes carry.
    pub(crate) fn port(&self) -> u32 {
        self.port
    }

    /// Sends requests and returns the kernel's answer to each.
    pub(crate) fn request(&mut self, requests: Vec<Message>) -> io::Result<Vec<Answer>> {
        let mut answers = Vec::with_capacity(requests.len());
        let mut requests = requests.into_iter().peekable();
        while requests.peek().is_some() {
            let first = self.sequence.wrapping_add(1);
            let (mut bytes, mut count) = (Vec::new(), 0);
            while let Some(request) =
                requests.next_if(|_| count < BATCH && bytes.len() < BATCH_BYTES)
            {
                self.sequence = self.sequence.wrapping_add(1);
                bytes.extend(request.finish(self.sequence));
                count += 1;
            }
            self.send(&bytes)?;
            answers.extend(self.collect(first, count)?);
        }
        Ok(answers)
    }

    /// Sends one request and returns the kernel's answer. `what` names a failure to get one.
    pub(crate) fn answer(&mut self, what: &str, request: Message) -> Result<Answer, KernelError> {
        let answers = self.request(vec![request]).map_err(|error| KernelError::io(what, &error))?;
        Ok(answers.into_iter().collect())
    }

    /// Sends one buffer of messages whose sequence numbers are `first..first + count`, all asking for acks.
    pub(crate) fn transact(&mut self, messages: Vec<Message>) -> io::Result<Vec<(usize, i32)>> {
        let first = self.sequence.wrapping_add(1);
        let mut bytes = Vec::new();
        let mut last_ack = None;
        for (index, message) in messages.into_iter().enumerate() {
            self.sequence = self.sequence.wrapping_add(1);
            let finished = message.finish(self.sequence);
            if codec::get_u16(&finished, 6).is_some_and(|flags| flags & NLM_F_ACK != 0) {
                last_ack = Some(index);
            }
            bytes.extend(finished);
        }
        self.send(&bytes)?;
        let Some(last) = last_ack else { return Ok(vec![]) };
        self.errors_until(first, last)
    }

    /// Reads answers up to that of the message at `last`; returns the errors with their index.
    fn errors_until(&mut self, first: u32, last: usize) -> io::Result<Vec<(usize, i32)>> {
        let mut errors = Vec::new();
        loop {
            let datagram = self.receive(0)?;
            for message in codec::messages(datagram.bytes()) {
                let index = message.sequence.wrapping_sub(first) as usize;
                if message.kind != NLMSG_ERROR || index > last {
                    continue;
                }
                if let Err(errno) = error_of(&message) {
                    errors.push((index, errno));
                }
                // The begin message asks for no ack: an answer to it rejects the whole transaction.
                if index == last || index == 0 {
                    return Ok(errors);
                }
            }
        }
    }

    /// Sends a message that asks for no answer.
    pub(crate) fn tell(&mut self, message: Message) -> io::Result<()> {
        self.sequence = self.sequence.wrapping_add(1);
        self.send(&message.finish(self.sequence))
    }

    /// Passes the messages of at most `limit` datagrams to `each`, without waiting for any.
    pub(crate) fn drain(&mut self, limit: usize, mut each: impl FnMut(&Received<'_>)) {
        for _ in 0..limit {
            let Ok(datagram) = self.receive(libc::MSG_DONTWAIT) else {
                return;
            };
            codec::messages(datagram.bytes()).for_each(|message| each(&message));
        }
    }

    fn receive(&self, flags: i32) -> io::Result<Datagram> {
        let mut datagram = Datagram { buffer: SPARE.take(), length: 0 };
        datagram.buffer.resize(BUFFER, 0);
        (datagram.length, _) = sys::receive(&self.fd, &mut datagram.buffer, flags)?;
        Ok(datagram)
    }

    fn send(&self, bytes: &[u8]) -> io::Result<()> {
        send(self.fd.as_raw_fd(), bytes, MsgFlags::empty()).map_err(io::Error::from)?;
        Ok(())
    }

    fn collect(&mut self, first: u32, count: usize) -> io::Result<Vec<Answer>> {
        let mut answers = vec![None; count];
        while answers.iter().any(Option::is_none) {
            let datagram = self.receive(0)?;
            for message in codec::messages(datagram.bytes()) {
                let index = message.sequence.wrapping_sub(first) as usize;
                if message.kind == NLMSG_ERROR
                    && let Some(answer) = answers.get_mut(index)
                {
                    *answer = Some(error_of(&message));
                }
            }
        }
        Ok(answers.into_iter().flatten().collect())
    }

    /// Sends one request and passes each answer to `each`, until an ack or an error.
    pub(crate) fn ask(
        &mut self,
        what: &'static str,
        question: Message,
        mut each: impl FnMut(&Received<'_>),
    ) -> Result<(), KernelError> {
        let fail = |error: io::Error| KernelError::io(what, &error);
        self.sequence = self.sequence.wrapping_add(1);
        let sequence = self.sequence;
        self.send(&question.finish(sequence)).map_err(fail)?;
        let mut interrupted = false;
        loop {
            let datagram = self.receive(0).map_err(fail)?;
            for message in codec::messages(datagram.bytes()) {
                if message.sequence != sequence {
                    continue;
                }
                interrupted |= message.flags & NLM_F_DUMP_INTR != 0;
                match message.kind {
                    NLMSG_DONE if interrupted => {
                        return Err(KernelError::Unstable { what, tries: 1 });
                    }
                    NLMSG_DONE => return Ok(()),
                    NLMSG_ERROR => {
                        return error_of(&message).map_err(|errno| KernelError::errno(what, errno));
                    }
                    _ => each(&message),
                }
            }
        }
    }

    /// Dumps a table of the kernel: `each` turns a message into rows of the result. A dump that
    /// changed while it was read is repeated.
    pub(crate) fn dump<T>(
        &mut self,
        what: &'static str,
        question: &Message,
        mut each: impl FnMut(&Received<'_>, &mut Vec<T>),
    ) -> Result<Vec<T>, KernelError> {
        for _ in 0..DUMP_TRIES {
            let mut rows = Vec::new();
            match self.ask(what, question.clone(), |message| each(message, &mut rows)) {
                Err(KernelError::Unstable { .. }) => {}
                Err(error) => return Err(error),
                Ok(()) => return Ok(rows),
            }
        }
        Err(KernelError::Unstable { what, tries: DUMP_TRIES })
    }
}

/// Returns the error number in an ack, if it is not zero.
fn error_of(message: &Received<'_>) -> Answer {
    match get_u32(message.body, 0).map(u32::cast_signed) {
        Some(0) => Ok(()),
        // The kernel's numbers are negative, and small.
        Some(number) => Err(number.checked_neg().filter(|e| *e > 0).unwrap_or(libc::EBADMSG)),
        None => Err(libc::EBADMSG),
    }
}
