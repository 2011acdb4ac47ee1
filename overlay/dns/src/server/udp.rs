//! UDP server of one sandbox: batches of queries are answered in place, and forwarded ones run as
//! tasks of this one, limited by the sandbox's quota.

mod batch;

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::sync::Arc;

use rand::rngs::StdRng;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;

use super::sandbox::{Sandbox, Step};
use crate::answer::Transport;
use crate::limits::ACCEPT_PAUSE;

/// Port of DNS servers. Packets from it are answers, or try to provoke one to it.
const DNS_PORT: u16 = 53;

/// Serves until the server ends, or the future is dropped.
pub(super) async fn serve(sandbox: Arc<Sandbox>, socket: Arc<UdpSocket>, address: SocketAddr) {
    let mut ending = std::pin::pin!(sandbox.ending());
    let mut side = Side {
        sandbox: Arc::clone(&sandbox),
        socket: socket.clone(),
        address,
        forwarded: JoinSet::new(),
        rng: rand::make_rng(),
    };
    loop {
        tokio::select! {
            ready = socket.readable() => match ready.and_then(|()| side.batch()) {
                // Other sandboxes get their turn even if this socket always has data.
                Ok(()) => tokio::task::yield_now().await,
                Err(error) => {
                    tracing::debug!(%error, "failed to receive UDP queries");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
            Some(_) = side.forwarded.join_next(), if !side.forwarded.is_empty() => {}
            () = &mut ending => break,
        }
    }
    while side.forwarded.join_next().await.is_some() {}
}

struct Side {
    sandbox: Arc<Sandbox>,
    socket: Arc<UdpSocket>,
    address: SocketAddr,
    forwarded: JoinSet<()>,
    rng: StdRng,
}

impl Side {
    fn batch(&mut self) -> io::Result<()> {
        batch::with(|batch| {
            let socket = self.socket.clone();
            let fd = socket.as_raw_fd();
            let mut received = Err(io::ErrorKind::WouldBlock.into());
            // Fewer datagrams than requested means that the socket is empty. Reporting "would
            // block" to the runtime saves the call that would find nothing; later datagrams trigger
            // a new event.
            let _ = socket.try_io(Interest::READABLE, || {
                received = batch.receive(fd);
                let dry = received.as_ref().map_or_else(is_dry, |()| !batch.is_full());
                if dry { Err(io::Error::from(io::ErrorKind::WouldBlock)) } else { Ok(()) }
            });
            match received {
                Ok(()) => {}
                Err(error) if is_dry(&error) => return Ok(()),
                Err(error) => return Err(error),
            }
            let sandbox = self.sandbox.clone();
            let sent = |length| sandbox.counters.replied(length);
            batch.answer(fd, |query, peer, out| self.one(query, peer, out), sent);
            Ok(())
        })
    }

    /// The kernel may give a client on another address the port number of this socket.
    fn is_own(&self, peer: SocketAddr) -> bool {
        let own = self.address.ip();
        peer.port() == self.address.port() && (peer.ip() == own || own.is_unspecified())
    }

    /// Processes one query; returns whether the reply is ready.
    fn one(&mut self, query: &[u8], peer: SocketAddr, out: &mut Vec<u8>) -> bool {
        // An answer to another resolver, or to this one, could come back as a query in an endless
        // loop.
        if [0, DNS_PORT].contains(&peer.port()) || self.is_own(peer) {
            return false;
        }
        match self.sandbox.step(query, Transport::Udp, &mut self.rng, out) {
            Step::Reply => true,
            Step::Silence => false,
            Step::Later(reply) => {
                let (sandbox, socket) = (self.sandbox.clone(), self.socket.clone());
                self.forwarded.spawn(async move {
                    let reply = reply.await;
                    send(&sandbox, &socket, &reply, peer);
                });
                false
            }
        }
    }
}

fn is_dry(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::WouldBlock
}

/// Sends a reply. It is lost if the client's socket buffer is full; the client repeats its query,
/// and the server does not wait.
fn send(sandbox: &Sandbox, socket: &UdpSocket, reply: &[u8], peer: SocketAddr) {
    match socket.try_send_to(reply, peer) {
        Ok(sent) => sandbox.counters.replied(sent),
        Err(error) => tracing::debug!(%error, %peer, "failed to send a UDP reply"),
    }
}
