//! Compression of the store's layers during an upload.

use std::{
    io::{self, Write},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use tokio::sync::mpsc;

use crate::{
    digest::{Digest, Hasher},
    store::{self, Store},
};

const PIECE: usize = 64 << 10;

/// Compresses a layer's archive, sends it to `to`, and returns the blob's digest and size. `done`
/// counts the uncompressed bytes. Blocks.
///
/// Errors are sent to `to` as well, so that an incomplete upload does not look complete.
pub(super) fn compress(
    store: &Store,
    diff_id: &Digest,
    to: mpsc::Sender<io::Result<Bytes>>,
    done: Arc<AtomicU64>,
) -> Result<(Digest, u64), store::Error> {
    let output = Output { to: to.clone(), piece: Vec::new(), hasher: Hasher::default(), size: 0 };
    let mut input = Counted { to: GzEncoder::new(output, Compression::default()), done };
    let written = store.write_layer(diff_id, &mut input).and_then(|()| {
        let finished = input.to.finish().and_then(|mut output| output.flush().map(|()| output));
        finished.map_err(store::Error::io("send layer", diff_id.to_string().as_ref()))
    });
    match written {
        Ok(output) => Ok((output.hasher.finish(), output.size)),
        Err(error) => {
            // A closed channel means that the upload has already failed.
            let _ = to.blocking_send(Err(io::Error::other(error.to_string())));
            Err(error)
        }
    }
}

struct Counted<W: Write> {
    to: GzEncoder<W>,
    done: Arc<AtomicU64>,
}

impl<W: Write> Write for Counted<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.to.write(bytes)?;
        self.done.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Collects the small writes of the compressor into larger pieces, and hashes them.
struct Output {
    to: mpsc::Sender<io::Result<Bytes>>,
    piece: Vec<u8>,
    hasher: Hasher,
    size: u64,
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.piece.extend_from_slice(bytes);
        if self.piece.len() >= PIECE {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let piece = std::mem::replace(&mut self.piece, Vec::with_capacity(2 * PIECE));
        if piece.is_empty() {
            return Ok(());
        }
        self.hasher.update(&piece);
        self.size += piece.len() as u64;
        let gone = |_| io::Error::new(io::ErrorKind::BrokenPipe, "the upload ended");
        self.to.blocking_send(Ok(piece.into())).map_err(gone)
    }
}
