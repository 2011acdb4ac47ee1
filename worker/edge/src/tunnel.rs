//! Copies bytes in both directions, for connections that the edge does not read.

use std::{io, pin::pin, time::Duration};

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, split};

/// Once the server has closed its side, the client has `patience` to do the same.
pub async fn join(
    client: impl AsyncRead + AsyncWrite,
    server: impl AsyncRead + AsyncWrite,
    patience: Duration,
) -> io::Result<()> {
    let ((from_client, to_client), (from_server, to_server)) = (split(client), split(server));
    let mut up = pin!(copy(from_client, to_server));
    let mut down = pin!(copy(from_server, to_client));
    tokio::select! {
        result = &mut up => match result {
            Ok(()) => down.await,
            // A server that no longer reads may still have sent its last words.
            Err(_) => tokio::time::timeout(patience, down).await?,
        },
        result = &mut down => {
            result?;
            tokio::time::timeout(patience, up).await?
        }
    }
}

async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let copied = tokio::io::copy(&mut from, &mut to).await;
    copied.and(to.shutdown().await)
}
