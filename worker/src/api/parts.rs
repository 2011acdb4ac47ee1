//! Streams of messages from blocking writers.

use std::{
    io::{self, BufWriter, Write},
    sync::Arc,
};

use futures::{StreamExt as _, stream::BoxStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use weft_image::{archive, store::Store};
use weft_proto::v1;

use super::refusal::image_status;
use crate::images::{Error, Images};

/// Parts of an archive that may wait.
pub(super) const QUEUE: usize = 8;
pub(super) const PART: usize = 1 << 18;

pub(super) type Answers<T> = BoxStream<'static, Result<T, Status>>;

pub(super) fn archive(
    images: &Arc<Images>,
    write: impl FnOnce(&Store, &mut dyn Write) -> Result<(), Error> + Send + 'static,
) -> Answers<v1::SaveImagesResponse> {
    stream(images, |data| Ok(v1::SaveImagesResponse { data: data.to_vec() }), write)
}

/// Runs `write` with a low priority, and streams its output as the messages of `encode`.
pub(super) fn stream<T: Send + 'static>(
    images: &Arc<Images>,
    encode: impl FnMut(&[u8]) -> io::Result<T> + Send + 'static,
    write: impl FnOnce(&Store, &mut dyn Write) -> Result<(), Error> + Send + 'static,
) -> Answers<T> {
    let (to, from) = mpsc::channel(QUEUE);
    let (images, parts) = (Arc::clone(images), Parts { to: to.clone(), encode });
    let work = move |store: &Store| {
        let mut output = BufWriter::with_capacity(PART, parts);
        write(store, &mut output)?;
        Ok(output.flush().map_err(archive::Error::Write)?)
    };
    weft_proto::task::spawn(async move {
        if let Err(error) = images.blocking(work).await {
            // Fails if the client has disconnected.
            let _ = to.send(Err(image_status(error))).await;
        }
    });
    ReceiverStream::new(from).boxed()
}

struct Parts<T, E> {
    to: mpsc::Sender<Result<T, Status>>,
    encode: E,
}

impl<T, E: FnMut(&[u8]) -> io::Result<T>> Write for Parts<T, E> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(PART);
        let sent = self.to.blocking_send(Ok((self.encode)(&bytes[..count])?));
        sent.map_err(|_| io::Error::other("the client has disconnected"))?;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
