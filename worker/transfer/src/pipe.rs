//! A blocking stream whose other end is a pair of asynchronous channels.

use std::io::{self, Read, Write};

use bytes::{Buf, Bytes};
use tokio::sync::mpsc::{Receiver, Sender, channel};

const CHUNK: usize = 256 << 10;
const QUEUED: usize = 8;

pub struct Pipe {
    incoming: Receiver<Bytes>,
    unread: Bytes,
    outgoing: Sender<Bytes>,
}

/// Returns a stream, the sender of what it reads, and the receiver of what it writes.
pub fn pipe() -> (Pipe, Sender<Bytes>, Receiver<Bytes>) {
    let ((input, incoming), (outgoing, output)) = (channel(QUEUED), channel(QUEUED));
    (Pipe { incoming, unread: Bytes::new(), outgoing }, input, output)
}

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let Some(chunk) = self.incoming.blocking_recv() else { return Ok(0) };
            self.unread = chunk;
        }
        let length = buffer.len().min(self.unread.len());
        self.unread.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK)];
        let sent = self.outgoing.blocking_send(Bytes::copy_from_slice(chunk));
        sent.map(|()| chunk.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
