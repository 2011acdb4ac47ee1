//! Connections between the host and a VM. Each is a stream of one HTTP/2 connection on a virtio
//! serial port, so none depends on the lab's network, and a stalled one does not hold up the others.

use std::{collections::VecDeque, future::poll_fn, io};

use bytes::Bytes;
use h2::{RecvStream, SendStream};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
};

/// The agent sends this first, because data for a port that is not open yet can get lost. The
/// agent on the disk of an existing VM may send only its last byte.
pub(super) const HELLO: &[u8] = b"weft lab agent!";
/// The first bytes of a client of HTTP/2.
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The paths of streams: run a command, connect to the daemon, and shut the system down.
pub(super) const EXEC: &str = "/exec";
pub(super) const API: &str = "/api";
pub(super) const POWER_OFF: &str = "/power-off";

/// Bytes in flight on one stream, and on all.
pub(super) const STREAM_WINDOW: u32 = 256 << 10;
pub(super) const WINDOW: u32 = 1 << 30;
pub(super) const CHUNK: usize = 64 << 10;

/// Reads up to the end of `marker`, and so drops what is left of the connection to an earlier agent.
pub(super) async fn skip_past(
    from: &mut (impl AsyncRead + Unpin),
    marker: &[u8],
) -> io::Result<()> {
    let mut last = VecDeque::new();
    while last != marker {
        if last.len() == marker.len() {
            last.pop_front();
        }
        last.push_back(from.read_u8().await?);
    }
    Ok(())
}

/// Copies between a socket and a stream until both directions have ended.
pub(super) async fn join(socket: UnixStream, mut send: SendStream<Bytes>, mut recv: RecvStream) {
    let (mut reader, mut writer) = socket.into_split();
    let outbound = async {
        let mut buffer = vec![0; CHUNK];
        while let Ok(length @ 1..) = reader.read(&mut buffer).await {
            let mut data = Bytes::copy_from_slice(&buffer[..length]);
            while !data.is_empty() {
                send.reserve_capacity(data.len());
                while send.capacity() == 0 {
                    poll_fn(|context| send.poll_capacity(context)).await?.ok()?;
                }
                let piece = data.split_to(send.capacity().min(data.len()));
                send.send_data(piece, false).ok()?;
            }
        }
        send.send_data(Bytes::new(), true).ok()
    };
    let inbound = async {
        while let Some(Ok(data)) = recv.data().await {
            writer.write_all(&data).await.ok()?;
            // After a reset, the data that came before it must still be delivered.
            let _ = recv.flow_control().release_capacity(data.len());
        }
        writer.shutdown().await.ok()
    };
    let _ = tokio::join!(outbound, inbound);
}
