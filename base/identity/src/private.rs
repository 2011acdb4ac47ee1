//! Private addresses of nodes behind address translation.
//!
//! Callers know a node by its public address, which many networks do not route from the inside.
//! Each connection therefore tries the private address first. That address may belong to any
//! machine of the caller's own network, so only the certificate of the same node is accepted there.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use weft_model::NodeId;

use super::address::HostPort;
use super::dial::{ConnectError, dial};
use super::live::LiveIdentity;
use super::peer::Peer;
use super::race::{HEAD_START, race};

/// Like [`dial_either`], and tries the extra port first if this node has joined through one.
pub(super) async fn dial_manager(
    connector: &TlsConnector,
    address: &HostPort,
    live: Option<&LiveIdentity>,
) -> Result<TlsStream<TcpStream>, ConnectError> {
    let port = live.and_then(LiveIdentity::extra_port);
    let announced = async { dial_either(connector, address, live, None).await.ok() };
    let others = Vec::from_iter(port.map(|_| (HEAD_START, announced)));
    race(dial_either(connector, address, live, port), others).await
}

/// Connects to `address`, or to the private address that stands behind it. `port` replaces the port
/// of both.
pub(super) async fn dial_either(
    connector: &TlsConnector,
    address: &HostPort,
    live: Option<&LiveIdentity>,
    port: Option<u16>,
) -> Result<TlsStream<TcpStream>, ConnectError> {
    let known = live.zip(address.socket_addr());
    let known = known
        .and_then(|(live, at)| live.moved().get(&at).or(live.private_paths().get(&at)).copied());
    let address = &address.with_port(port.unwrap_or(address.port()));
    let Some((node, mut private)) = known else { return dial(connector, address).await };
    private.set_port(port.unwrap_or(private.port()));
    let mut near = pin!(dial_node(connector, private, node));
    match tokio::time::timeout(HEAD_START, &mut near).await {
        Ok(Some(stream)) => return Ok(stream),
        Ok(None) => return dial(connector, address).await,
        Err(_) => {}
    }
    let mut far = pin!(dial(connector, address));
    tokio::select! {
        stream = &mut near => match stream {
            Some(stream) => Ok(stream),
            None => far.await,
        },
        stream = &mut far => match stream {
            Ok(stream) => Ok(stream),
            Err(error) => near.await.ok_or(error),
        },
    }
}

/// Returns whether `node` answers at exactly this address, with a certificate that `config`
/// accepts.
pub async fn answers(config: Arc<ClientConfig>, address: SocketAddr, node: NodeId) -> bool {
    dial_node(&TlsConnector::from(config), address, node).await.is_some()
}

async fn dial_node(
    connector: &TlsConnector,
    address: SocketAddr,
    node: NodeId,
) -> Option<TlsStream<TcpStream>> {
    let stream = dial(connector, &address.into()).await.ok()?;
    (node_of(&stream)? == node).then_some(stream)
}

/// Returns the node at exactly this address, if `config` accepts its certificate.
pub async fn who_answers(
    config: Arc<ClientConfig>,
    address: SocketAddr,
) -> Result<Option<NodeId>, ConnectError> {
    Ok(node_of(&dial(&TlsConnector::from(config), &address.into()).await?))
}

fn node_of(stream: &TlsStream<TcpStream>) -> Option<NodeId> {
    Peer::from_der(stream.get_ref().1.peer_certificates()?.first()?).ok()?.node_id.parse().ok()
}
