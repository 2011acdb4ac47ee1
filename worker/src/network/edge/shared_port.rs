//! Port 443 on a node that has it as its extra port. The daemon listens on it unless the edge does,
//! which then passes on the connections for the cluster, each after a line with the client's address.

use std::{io, net::SocketAddr, time::Duration};

use futures::{Stream, StreamExt as _};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader},
    net::{UnixListener, UnixStream},
    sync::watch,
};
use tokio_stream::wrappers::UnixListenerStream;

const LINE_MAX: u64 = 80;
const LINE_WITHIN: Duration = Duration::from_secs(5);

type Passed = (BufReader<UnixStream>, SocketAddr);

#[derive(Debug)]
pub struct SharedPort {
    /// Part of the name of the abstract socket, so that no other program can take that first.
    random: u128,
    claimed: watch::Sender<bool>,
}

impl SharedPort {
    pub(super) fn new() -> Self {
        Self { random: rand::random(), claimed: watch::Sender::new(false) }
    }

    pub(super) fn socket_name(&self) -> String {
        format!("weft-{:032x}", self.random)
    }

    pub(super) fn claim(&self, claimed: bool) {
        self.claimed.send_if_modified(|old| std::mem::replace(old, claimed) != claimed);
    }

    /// Returns whether the daemon uses the port when the edge does not.
    pub(super) fn is_wanted(&self) -> bool {
        !self.claimed.is_closed()
    }

    /// Returns whether the daemon must leave the port to the edge.
    pub fn claimed(&self) -> watch::Receiver<bool> {
        self.claimed.subscribe()
    }

    /// Returns the connections that the edge passes on.
    pub fn passed(&self) -> io::Result<impl Stream<Item = io::Result<Passed>> + use<>> {
        let listener = UnixListener::bind(format!("\0{}", self.socket_name()))?;
        Ok(UnixListenerStream::new(listener).filter_map(|accepted| async {
            match accepted {
                Ok(stream) => with_client(stream).await.map(Ok),
                Err(error) => Some(Err(error)),
            }
        }))
    }
}

async fn with_client(stream: UnixStream) -> Option<Passed> {
    // Every local user can connect, and could name any address.
    stream.peer_cred().ok().filter(|peer| peer.uid() == weft_edge::UID)?;
    let (mut stream, mut line) = (BufReader::new(stream), String::new());
    let mut first = (&mut stream).take(LINE_MAX);
    tokio::time::timeout(LINE_WITHIN, first.read_line(&mut line)).await.ok()?.ok()?;
    Some((stream, line.trim_end().parse().ok()?))
}
