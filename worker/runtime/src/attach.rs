//! The daemon's side of live streams to a container's main process.
//!
//! Each session is one `SOCK_SEQPACKET` socket pair whose other end belongs to the shim;
//! `shim/src/attach.rs` describes the protocol. A session that does not read slows the container
//! down.

use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::Arc;

use bytes::Bytes;
use nix::sys::socket::{
    AddressFamily, MsgFlags, Shutdown, SockFlag, SockType, recv, send, shutdown, socketpair,
};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::layout::Layout;
use super::shim::Shim;
use super::{ContainerId, Error, OutputStream, WindowSize};

/// Bytes before the data of a record, as in the log.
const HEADER: usize = 16;
/// Longest packet: one read of the shim, with room to spare.
const MAX_PACKET: usize = 64 << 10;
/// Bytes of input per packet. The shim holds them while the process does not read.
const INPUT_CHUNK: usize = 4 << 10;
/// Stream number of the record for lost output. A running container keeps its shim, and some send it.
const LOST: u8 = 0;
/// Stream number of the record that follows all output.
const END: u8 = 3;

/// Streams that a client requests from the main process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AttachConfig {
    /// Attach standard input. Has no effect without `open_stdin`.
    pub stdin: bool,
    pub stdout: bool,
    /// With a terminal, stderr is part of stdout.
    pub stderr: bool,
    /// Window size of the client, for a container with a terminal.
    pub size: Option<WindowSize>,
}

/// An attached client. Dropping it does not affect the container, except that it may end its input.
#[derive(Debug)]
pub struct AttachSession {
    pub output: AttachOutput,
    /// `None` unless requested and the container has an input.
    pub stdin: Option<AttachInput>,
    /// `None` if the container has no terminal.
    pub terminal: Option<AttachTerminal>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttachRecord {
    Data {
        /// Always `Stdout` for a terminal.
        stream: OutputStream,
        data: Bytes,
    },
    /// Bytes of both streams that a shim which waits for no client has dropped.
    Lost(u64),
}

/// Ordered output of the main process.
#[derive(Debug)]
pub struct AttachOutput {
    socket: Arc<AsyncFd<OwnedFd>>,
    wanted: AttachConfig,
    /// Whether the shim will confirm the end of the output.
    end_is_due: bool,
    buffer: Vec<u8>,
}

impl AttachOutput {
    /// Returns the next record, or `None` once the process has ended and all output was read.
    /// Cancel-safe.
    ///
    /// # Errors
    /// `UnexpectedEof` if the shim has ended before it sent all output; `InvalidData` if it sends
    /// something other than records.
    pub async fn next(&mut self) -> Option<io::Result<AttachRecord>> {
        loop {
            let buffer = &mut self.buffer;
            let receive = |fd: &OwnedFd| Ok(recv(fd.as_raw_fd(), buffer, MsgFlags::MSG_DONTWAIT)?);
            let n = match self.socket.async_io(Interest::READABLE, receive).await {
                // The shim has closed its end with unread input. Its output is still in the socket.
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => continue,
                Err(error) => return Some(Err(error)),
                Ok(0) => {
                    let is_cut = std::mem::take(&mut self.end_is_due);
                    return is_cut.then(|| Err(io::ErrorKind::UnexpectedEof.into()));
                }
                Ok(n) => n,
            };
            if n == HEADER && self.buffer[12] == END {
                self.end_is_due = false;
                continue;
            }
            match record(&self.buffer[..n]) {
                Some(AttachRecord::Data { stream: OutputStream::Stdout, .. })
                    if !self.wanted.stdout => {}
                Some(AttachRecord::Data { stream: OutputStream::Stderr, .. })
                    if !self.wanted.stderr => {}
                Some(record) => return Some(Ok(record)),
                None => return Some(Err(io::ErrorKind::InvalidData.into())),
            }
        }
    }
}

pub(super) fn record(packet: &[u8]) -> Option<AttachRecord> {
    let (header, data) = packet.split_at_checked(HEADER)?;
    let stream = match header[12] {
        LOST => return Some(AttachRecord::Lost(u64::from_le_bytes(data.try_into().ok()?))),
        1 => OutputStream::Stdout,
        2 => OutputStream::Stderr,
        _ => return None,
    };
    Some(AttachRecord::Data { stream, data: Bytes::copy_from_slice(data) })
}

/// Input of the main process. Dropping it ends this client's input.
#[derive(Debug)]
pub struct AttachInput {
    socket: Arc<AsyncFd<OwnedFd>>,
}

impl AttachInput {
    /// Returns when the shim has taken the data, which waits for the process to read.
    ///
    /// # Errors
    /// `BrokenPipe` when the process has ended or closed its input.
    pub async fn write_all(&mut self, data: &[u8]) -> io::Result<()> {
        for chunk in data.chunks(INPUT_CHUNK) {
            let flags = MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_NOSIGNAL;
            let send = |fd: &OwnedFd| Ok(send(fd.as_raw_fd(), chunk, flags)?);
            self.socket.async_io(Interest::WRITABLE, send).await?;
        }
        Ok(())
    }
}

impl Drop for AttachInput {
    fn drop(&mut self) {
        // Fails only if the shim has exited.
        let _ = shutdown(self.socket.get_ref().as_raw_fd(), Shutdown::Write);
    }
}

#[derive(Clone, Debug)]
pub struct AttachTerminal {
    id: ContainerId,
    layout: Layout,
}

impl AttachTerminal {
    /// Sets the window size. Before the start, it becomes the initial size.
    pub async fn resize(&self, size: WindowSize) -> Result<(), Error> {
        Shim::connect(&self.id, &self.layout).await?.resize(size).await
    }
}

pub(super) async fn attach(
    config: &super::ContainerConfig,
    layout: Layout,
    mut shim: Shim,
    wanted: AttachConfig,
) -> Result<AttachSession, Error> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let (ours, theirs) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, flags)
        .map_err(|errno| Error::Os { what: "socket pair", source: errno.into() })?;
    let feeding = wanted.stdin && config.spec.open_stdin;
    if let Some(size) = wanted.size.filter(|_| config.spec.tty) {
        shim.resize(size).await?;
    }
    let end_is_due = shim.attach(theirs.as_fd(), feeding).await?;
    // SAFETY: an OwnedFd keeps its descriptor, the same one, open until it is dropped.
    let socket = unsafe { AsyncFd::register(ours) }
        .map_err(|error| Error::Os { what: "socket pair", source: error.into() })?;
    let socket = Arc::new(socket);
    Ok(AttachSession {
        stdin: feeding.then(|| AttachInput { socket: socket.clone() }),
        output: AttachOutput { socket, wanted, end_is_due, buffer: vec![0; MAX_PACKET] },
        terminal: config.spec.tty.then(|| AttachTerminal { id: config.id.clone(), layout }),
    })
}
