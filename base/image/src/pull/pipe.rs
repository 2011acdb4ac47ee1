//! Pipes from asynchronous downloads to blocking readers.

use std::io::{self, Read};

use bytes::Bytes;
use tokio::sync::mpsc;

/// Maximum number of pieces that wait for the reader.
const CAPACITY: usize = 16;

/// Writing end of a pipe, for a download.
pub(super) struct Sender(mpsc::Sender<Option<Bytes>>);

/// Reading end of a pipe, for a blocking thread. An aborted download is an error, not the end of
/// the data.
pub(super) struct Reader {
    from: mpsc::Receiver<Option<Bytes>>,
    now: Bytes,
    ended: bool,
}

pub(super) fn pipe() -> (Sender, Reader) {
    let (to, from) = mpsc::channel(CAPACITY);
    (Sender(to), Reader { from, now: Bytes::new(), ended: false })
}

impl Sender {
    /// Sends a piece, and waits if the pipe is full. Returns whether the reader still exists.
    pub(super) async fn send(&self, piece: Bytes) -> bool {
        self.0.send(Some(piece)).await.is_ok()
    }

    pub(super) async fn finish(self) {
        // The reader may have stopped already.
        let _ = self.0.send(None).await;
    }
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.now.is_empty() && !self.ended {
            match self.from.blocking_recv() {
                Some(Some(piece)) => self.now = piece,
                Some(None) => self.ended = true,
                None => return Err(io::Error::other("the download was aborted")),
            }
        }
        let length = buffer.len().min(self.now.len());
        buffer[..length].copy_from_slice(&self.now.split_to(length));
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn aborted_download_is_a_read_error() {
        for finished in [true, false] {
            let (to, mut from) = pipe();
            let reading = tokio::task::spawn_blocking(move || {
                let mut text = String::new();
                from.read_to_string(&mut text).map(|_| text)
            });
            assert!(to.send("a".into()).await && to.send("".into()).await);
            assert!(to.send("bc".into()).await);
            if finished {
                to.finish().await;
            } else {
                drop(to);
            }
            let read = reading.await.unwrap();
            assert_eq!(read.ok(), finished.then(|| "abc".to_owned()));
        }
    }
}
