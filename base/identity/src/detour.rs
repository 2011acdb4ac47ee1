//! Connections to a node by way of a manager, for nodes that cannot connect to each other.
//!
//! A connection with [`Purpose::Callback`] begins with an [`Opening`]. All further bytes are a
//! second TLS connection between the caller and the node, which the manager cannot read.

use std::any::Any;
use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use weft_model::NodeId;

use super::address::HostPort;
use super::config::client_config;
use super::dial::{CONNECT_TIMEOUT, ConnectError, handshake};
use super::live::LiveIdentity;
use super::private::dial_either;
use super::purpose::{Purpose, connect_for};
use super::race::race;

/// Length of a node's ID and of a ticket, in hexadecimal digits.
const DIGITS: usize = 64;
const ANSWER: u8 = b'A';
const REACH: u8 = b'R';
/// Time between the starts of two detours.
const STAGGER: Duration = Duration::from_millis(500);

/// A stream of bytes in both directions.
pub trait Duplex: Any + AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Duplex for T {}

pub type Pipe = Box<dyn Duplex>;

/// The first bytes of a connection to a manager.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Opening {
    /// The client is the called node, and answers the manager's request with this ticket.
    Answer(String),
    /// The client asks to be connected to a node.
    Reach(NodeId),
}

impl Opening {
    /// Connects to a manager, and sends the opening.
    pub async fn send(&self, live: &LiveIdentity, manager: &HostPort) -> io::Result<Pipe> {
        let connected = connect_for(client_config(live), live, manager, Purpose::Callback).await;
        let mut stream = connected.map_err(io::Error::other)?;
        stream.write_all(&self.to_bytes()).await?;
        stream.flush().await?;
        Ok(Box::new(stream))
    }

    pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let mut bytes = [0; 1 + DIGITS];
        stream.read_exact(&mut bytes).await?;
        let opening = str::from_utf8(&bytes[1..]).ok().and_then(|text| match bytes[0] {
            ANSWER => Some(Self::Answer(text.to_owned())),
            REACH => text.parse().ok().map(Self::Reach),
            _ => None,
        });
        opening.ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::Answer(ticket) => [&[ANSWER], ticket.as_bytes()].concat(),
            Self::Reach(node) => [&[REACH], node.to_string().as_bytes()].concat(),
        }
    }
}

/// Ways to a node besides its address.
#[derive(Default)]
pub struct Detours {
    /// Time for which only the address is tried; `None` for a node that is known to be closed.
    pub head_start: Option<Duration>,
    /// In the order to try them.
    pub ways: Vec<BoxFuture<'static, io::Result<Pipe>>>,
}

impl Detours {
    /// Adds the way through a manager.
    pub fn through(&mut self, live: &LiveIdentity, manager: HostPort, node: NodeId) {
        let live = live.clone();
        self.ways.push(Box::pin(async move { Opening::Reach(node).send(&live, &manager).await }));
    }

    /// Returns the first connection on which the node proves its identity.
    pub(super) async fn dial(
        self,
        connector: &TlsConnector,
        address: &HostPort,
        live: &LiveIdentity,
    ) -> Result<Pipe, ConnectError> {
        let Self { head_start, ways } = self;
        let is_closed = head_start.is_none() && !ways.is_empty();
        let mut others = Vec::new();
        for way in ways {
            let delay = if others.is_empty() { head_start.unwrap_or_default() } else { STAGGER };
            let attempt = async move { handshake(connector, address, way.await.ok()?).await.ok() };
            others.push((delay, async move {
                tokio::time::timeout(CONNECT_TIMEOUT, attempt).await.ok()?.map(boxed)
            }));
        }
        let direct = async { dial_either(connector, address, Some(live), None).await.map(boxed) };
        race(direct, others).await.map_err(|error| match is_closed {
            true => ConnectError::Tcp {
                address: address.clone(),
                source: io::Error::other("the node is closed, and has not called back"),
            },
            false => error,
        })
    }
}

fn boxed(stream: TlsStream<impl Duplex>) -> Pipe {
    Box::new(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn openings_are_read_back_and_other_bytes_are_refused() {
        let reach = Opening::Reach(NodeId::from_bytes([7; 32]));
        for opening in [reach, Opening::Answer("5".repeat(DIGITS))] {
            let sent = [opening.to_bytes(), b"rest".to_vec()].concat();
            let mut stream = &sent[..];
            assert_eq!(Opening::read(&mut stream).await.unwrap(), opening);
            assert_eq!(stream, b"rest");
            assert!(Opening::read(&mut &sent[..DIGITS]).await.is_err());
        }
        for bytes in [[b'0'; 65], [REACH; 65], [0xff; 65]] {
            assert!(Opening::read(&mut &bytes[..]).await.is_err());
        }
    }
}
