//! `PortForwardService`.

use std::{
    fs::File,
    io::{self, ErrorKind},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use nix::sched::{CloneFlags, setns};
use socket2::SockRef;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::{mpsc, oneshot},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status, Streaming};
use weft_proto::{
    convert::status::hinted,
    v1::{ForwardRequest, ForwardResponse, port_forward_service_server::PortForwardService},
};
use weft_worker_runtime::Phase;

use super::{Reply, Sources, internal};

/// Timeout for the caller's first message, and for the program to accept the connection.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of bytes in a message.
const PART: usize = 32 << 10;

type Responses = mpsc::Sender<Result<ForwardResponse, Status>>;

#[tonic::async_trait]
impl PortForwardService for Sources {
    type ForwardStream = ReceiverStream<Result<ForwardResponse, Status>>;

    async fn forward(
        &self,
        request: Request<Streaming<ForwardRequest>>,
    ) -> Reply<Self::ForwardStream> {
        let mut requests = request.into_inner();
        let first = tokio::time::timeout(TIMEOUT, requests.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no container was named"))??;
        let first = first.unwrap_or_default();
        let port = u16::try_from(first.port)
            .map_err(|_| Status::invalid_argument("the port must be at most 65535"))?;
        let found = self.find_container(&first.container).await?;
        let name = found.config.as_ref().map_or(&first.container, |config| &config.name);
        let Some(pid) = found.status.pid.filter(|_| found.status.phase == Phase::Running) else {
            let text = format!("container {name} is not running");
            return Err(hinted(Code::FailedPrecondition, text, Some("weft ps -a")));
        };
        let (responses, stream) = mpsc::channel(1);
        if port != 0 {
            let netns = File::open(format!("/proc/{pid}/ns/net"))?;
            let socket = connect(netns, port).await.map_err(|error| refusal(name, port, &error))?;
            weft_proto::task::spawn(carry(socket, first, requests, responses));
        }
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

fn refusal(name: &str, port: u16, error: &io::Error) -> Status {
    let text = match error.kind() {
        ErrorKind::ConnectionRefused => format!("nothing listens on TCP port {port} in {name}"),
        _ => format!("cannot connect to TCP port {port} in {name}: {error}"),
    };
    hinted(Code::FailedPrecondition, text, Some(&format!("weft logs {name}")))
}

/// Connects on a thread of its own, which ends in the namespace.
async fn connect(netns: File, port: u16) -> io::Result<TcpStream> {
    let (sender, connected) = oneshot::channel();
    std::thread::Builder::new().spawn(move || sender.send(connect_inside(&netns, port)).is_ok())?;
    let socket = connected.await.map_err(io::Error::other)??;
    socket.set_nonblocking(true)?;
    socket.set_nodelay(true)?;
    TcpStream::from_std(socket)
}

/// Tries the loopback addresses and then all others, since a program may listen on any one of them.
fn connect_inside(netns: &File, port: u16) -> io::Result<std::net::TcpStream> {
    setns(netns, CloneFlags::CLONE_NEWNET)?;
    let loopback = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
    let own = nix::ifaddrs::getifaddrs()?.filter_map(|it| crate::host::facts::ip(it.address?));
    for ip in loopback.into_iter().chain(own.filter(|ip| !ip.is_loopback())) {
        match std::net::TcpStream::connect_timeout(&SocketAddr::new(ip, port), TIMEOUT) {
            // The program listens, and has a full queue.
            Err(error) if error.kind() == ErrorKind::TimedOut => return Err(error),
            Err(_) => {}
            connected => return connected,
        }
    }
    Err(ErrorKind::ConnectionRefused.into())
}

async fn carry(
    mut socket: TcpStream,
    first: ForwardRequest,
    requests: Streaming<ForwardRequest>,
    responses: Responses,
) {
    let (reader, writer) = socket.split();
    let both = async { tokio::try_join!(write(writer, first, requests), read(reader, &responses)) };
    let carried = tokio::select! {
        carried = both => carried,
        () = responses.closed() => Err(Status::cancelled("the caller is gone")),
    };
    if let Err(status) = carried {
        // Without a reset, the program would take a part of its input for the whole.
        let _ = SockRef::from(&socket).set_linger(Some(Duration::ZERO));
        drop(socket);
        let _ = responses.send(Err(status)).await;
    }
}

async fn write(
    mut writer: WriteHalf<'_>,
    mut request: ForwardRequest,
    mut requests: Streaming<ForwardRequest>,
) -> Result<(), Status> {
    // A program that stops reading may still have sent an answer, which must arrive.
    while writer.write_all(&request.data).await.is_ok() {
        if request.end {
            let _ = writer.shutdown().await;
            break;
        }
        let next = requests.message().await?;
        request = next.ok_or_else(|| Status::aborted("the caller has not ended its data"))?;
    }
    Ok(())
}

async fn read(mut reader: ReadHalf<'_>, responses: &Responses) -> Result<(), Status> {
    loop {
        let mut data = Vec::with_capacity(PART);
        let count = reader.read_buf(&mut data).await;
        let end = count.map_err(|error| Status::aborted(error.kind().to_string()))? == 0;
        responses.send(Ok(ForwardResponse { data, end })).await.map_err(internal)?;
        if end {
            return Ok(());
        }
    }
}
