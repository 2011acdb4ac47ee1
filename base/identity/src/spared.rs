//! Connections to managers that faults let pass, because they begin and end the faults.
//!
//! The node that opens a connection is the one that applies a fault to it, and knows these by their
//! source ports.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;

use futures::future::select_ok;
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::Channel;
use weft_model::NodeId;

use super::config::client_config;
use super::connect::{KEEPALIVE, dialing, endpoint};
use super::dial::{CONNECT_TIMEOUT, handshake, limit_segments};
use super::live::LiveIdentity;
use super::peer::Peer;

/// Source ports of these connections. The kernel gives no other connection a privileged port, and
/// IANA has assigned none of them.
pub const SPARED_PORTS: RangeInclusive<u16> = 920..=951;

/// Like [`channel`](super::channel), from one of [`SPARED_PORTS`].
pub fn spared_channel(live: &LiveIdentity, address: SocketAddr) -> Channel {
    let (connector, live) = (TlsConnector::from(client_config(live)), live.clone());
    dialing(&endpoint(&address.into(), KEEPALIVE), move || {
        let private = live.private_paths().get(&address).map(|(node, at)| (*at, Some(*node)));
        let ways = private.into_iter().chain([(address, None)]).flat_map(|(to, node)| {
            let ports = live.extra_port().into_iter().chain([to.port()]);
            ports.map(move |port| (SocketAddr::new(to.ip(), port), node))
        });
        let attempts =
            select_ok(ways.map(|(to, node)| Box::pin(dial(connector.clone(), to, node))));
        async move {
            let (stream, _) = tokio::time::timeout(CONNECT_TIMEOUT, attempts).await??;
            io::Result::Ok(stream)
        }
    })
}

/// Connects to a manager. A private address may belong to any machine, so `node` must answer there.
async fn dial(
    connector: TlsConnector,
    address: SocketAddr,
    node: Option<NodeId>,
) -> io::Result<TlsStream<TcpStream>> {
    let stream = handshake(&connector, &address.into(), connect(address).await?)
        .await
        .map_err(io::Error::other)?;
    let peer = || Peer::from_der(stream.get_ref().1.peer_certificates()?.first()?).ok();
    match node.is_none_or(|node| peer().is_some_and(|peer| peer.node_id == node.to_string())) {
        true => Ok(stream),
        false => Err(io::Error::other(format!("another node answers at {address}"))),
    }
}

/// Connects from the first port that has no connection to this address yet.
async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    for port in SPARED_PORTS {
        let (socket, own) = match address {
            SocketAddr::V4(_) => (TcpSocket::new_v4()?, (Ipv4Addr::UNSPECIFIED, port).into()),
            SocketAddr::V6(_) => (TcpSocket::new_v6()?, (Ipv6Addr::UNSPECIFIED, port).into()),
        };
        limit_segments(&socket)?;
        socket.set_nodelay(true)?;
        socket.set_reuseaddr(true)?;
        let attempt = async { socket.bind(own).map(|()| socket)?.connect(address).await };
        match attempt.await {
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::AddrInUse | io::ErrorKind::AddrNotAvailable
                ) => {}
            connected => return connected,
        }
    }
    Err(io::ErrorKind::AddrInUse.into())
}
