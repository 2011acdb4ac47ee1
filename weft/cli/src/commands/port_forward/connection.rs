//! Carries one forwarded connection between a socket and a call.

use std::future::pending;

use nix::sys::socket::{setsockopt, sockopt::Linger};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::mpsc,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};
use weft_client::Client;
use weft_proto::v1::{ForwardRequest, ForwardResponse};

/// Maximum number of bytes in a message.
const PART: usize = 32 << 10;

/// An open connection in a container.
pub(super) struct Call {
    requests: mpsc::Sender<ForwardRequest>,
    responses: Streaming<ForwardResponse>,
}

impl Call {
    pub(super) async fn open(
        client: &Client,
        container: String,
        port: u16,
    ) -> Result<Self, Status> {
        let (requests, queued) = mpsc::channel(1);
        // Cannot fail: the queue is empty and its receiver is alive.
        let _ = requests.try_send(ForwardRequest {
            container,
            port: port.into(),
            ..Default::default()
        });
        let responses = client.port_forward().forward(ReceiverStream::new(queued)).await?;
        Ok(Self { requests, responses: responses.into_inner() })
    }

    /// Copies bytes until both directions have ended. A reset by either program is passed on, and
    /// is no error.
    pub(super) async fn carry(self, mut socket: TcpStream) -> Result<(), Status> {
        // The connection only gets slower without it.
        let _ = socket.set_nodelay(true);
        let (reader, writer) = socket.split();
        let carried = tokio::select! {
            status = send(reader, &self.requests) => Err(status),
            received = receive(writer, self.responses) => received,
        };
        carried.or_else(|status| {
            reset(socket);
            if status.code() == Code::Aborted { Ok(()) } else { Err(status) }
        })
    }
}

/// Closes a connection so that the program at its other end sees an error, not the end of the data.
pub(super) fn reset(socket: TcpStream) {
    let _ = setsockopt(&socket, Linger, &nix::libc::linger { l_onoff: 1, l_linger: 0 });
}

/// Returns only if the socket fails: the responses tell when everything has arrived.
async fn send(mut reader: ReadHalf<'_>, requests: &mpsc::Sender<ForwardRequest>) -> Status {
    loop {
        let mut data = Vec::with_capacity(PART);
        let end = match reader.read_buf(&mut data).await {
            Ok(count) => count == 0,
            Err(error) => return aborted(error),
        };
        if requests.send(ForwardRequest { data, end, ..Default::default() }).await.is_err() || end {
            return pending().await;
        }
    }
}

async fn receive(
    mut writer: WriteHalf<'_>,
    mut responses: Streaming<ForwardResponse>,
) -> Result<(), Status> {
    while let Some(response) = responses.message().await? {
        writer.write_all(&response.data).await.map_err(aborted)?;
        if response.end {
            writer.shutdown().await.map_err(aborted)?;
        }
    }
    Ok(())
}

fn aborted(error: std::io::Error) -> Status {
    Status::aborted(error.to_string())
}
