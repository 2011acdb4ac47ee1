//! TLS streams to relays, for nodes that reach them by no datagram.
//!
//! The two daemons authenticate each other on the cluster port, and each hands the connection to
//! its `weft wire`. A stream therefore needs the daemons only while it is opened.

use std::{
    any::Any,
    collections::BTreeSet,
    io::{self, ErrorKind},
    net::SocketAddr,
    os::fd::{AsFd as _, OwnedFd},
    path::{Path, PathBuf},
    time::Duration,
};

use rustls::{ConnectionTrafficSecrets, ExtractedSecrets};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpStream, UnixStream},
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};
use weft_identity::{
    Connection, LiveIdentity, Pipe, Purpose, Role, connect_for, member_client_config,
};
use weft_model::{
    NodeId,
    assignments::{Item, Key as ItemKey, RelayingItem},
};
use weft_overlay::wireguard::{Cipher, Client, Handover, Key, Status, TrafficKey};
use weft_proto::vital;

use crate::cluster::Assigned;

/// Interval at which `weft wire` is asked which streams it needs.
const POLL: Duration = Duration::from_millis(500);
/// Pause after an attempt, in which a new stream proves itself.
const PAUSE: Duration = Duration::from_secs(1);
/// Timeout for the exchange after the TLS handshake.
const ACCEPT_WITHIN: Duration = Duration::from_secs(5);
/// The only byte that the daemons exchange: the relay has accepted the stream.
const ACCEPTED: u8 = 1;

/// Opens and accepts the streams of this node.
#[derive(Clone, Debug)]
pub struct Streams {
    run_dir: PathBuf,
    assigned: watch::Receiver<Assigned>,
}

/// Returns the status of `weft wire`, if it runs.
pub async fn engine_status(run_dir: &Path) -> Option<Status> {
    let run_dir = run_dir.to_owned();
    weft_proto::task::spawn_blocking(move || Client::connect(&run_dir)?.status()).await.ok()?.ok()
}

impl Streams {
    pub fn new(run_dir: &Path, assigned: watch::Receiver<Assigned>) -> Self {
        Self { run_dir: run_dir.to_owned(), assigned }
    }

    /// Opens the streams that `weft wire` asks for, as long as this node is a member. `has_detours`
    /// tells whether the path to an open node is broken.
    pub async fn keep_open(mut self, identity: LiveIdentity, has_detours: impl Fn() -> bool) {
        let (mut attempts, mut busy) = (JoinSet::new(), BTreeSet::new());
        let has_relays = |it: &Assigned| {
            relaying(it).is_some_and(|it| it.nodes.values().any(|node| node.is_relay))
        };
        while self.assigned.wait_for(has_relays).await.is_ok() {
            while let Some(Ok(number)) = attempts.try_join_next() {
                busy.remove(&number);
            }
            let has_closed =
                |it: &RelayingItem| it.own.is_closed || it.nodes.values().any(|it| it.is_closed);
            if !has_detours() && !relaying(&self.assigned.borrow()).is_some_and(has_closed) {
                sleep(POLL).await;
                continue;
            }
            let paths = engine_status(&self.run_dir).await.and_then(|status| status.paths);
            for number in paths.into_iter().flat_map(|paths| paths.streams_wanted) {
                if busy.insert(number) {
                    attempts.spawn(vital::finite(
                        "relay streams",
                        self.clone().attempt(identity.clone(), number),
                    ));
                }
            }
            sleep(POLL).await;
        }
    }

    async fn attempt(self, identity: LiveIdentity, number: u64) -> u64 {
        if let Some((id, address)) = self.relay(number)
            && let Err(error) = self.open(&identity, (id, number), address).await
        {
            tracing::debug!(%address, %error, "failed to open a TLS stream to a relay");
        }
        sleep(PAUSE).await;
        number
    }

    fn relay(&self, number: u64) -> Option<(NodeId, SocketAddr)> {
        let assigned = self.assigned.borrow();
        let (id, relay) = relaying(&assigned)?.nodes.iter().find(|(_, it)| it.number == number)?;
        Some((*id, relay.addresses.first()?.address))
    }

    async fn open(
        &self,
        identity: &LiveIdentity,
        (id, number): (NodeId, u64),
        address: SocketAddr,
    ) -> io::Result<()> {
        let config = member_client_config(identity, &id.to_string());
        let connected = connect_for(config, identity, &address.into(), Purpose::Relay).await;
        let mut stream = connected.map_err(io::Error::other)?;
        if timeout(ACCEPT_WITHIN, stream.read_u8()).await?? != ACCEPTED {
            return Err(ErrorKind::InvalidData.into());
        }
        let (socket, session) = stream.into_inner();
        let secrets = session.dangerous_extract_secrets().map_err(io::Error::other)?;
        self.hand_over(socket.into_std()?.into(), handover(number, true, secrets)?).await
    }

    /// Accepts a connection with [`Purpose::Relay`], if this node relays for its sender.
    pub async fn accept(self, connection: Connection<Pipe>) {
        let remote = connection.info().remote;
        if let Err(error) = self.try_accept(connection).await {
            tracing::debug!(%remote, %error, "failed to accept a TLS stream as a relay");
        }
    }

    async fn try_accept(&self, mut connection: Connection<Pipe>) -> io::Result<()> {
        let number = self.member(&connection).ok_or(ErrorKind::PermissionDenied)?;
        let answer = async {
            connection.write_u8(ACCEPTED).await?;
            connection.flush().await
        };
        timeout(ACCEPT_WITHIN, answer).await??;
        let (pipe, session) = connection.into_tls().into_inner();
        let socket = socket_of(pipe)?;
        let secrets = session.dangerous_extract_secrets().map_err(io::Error::other)?;
        self.hand_over(socket, handover(number, false, secrets)?).await
    }

    /// Returns the number of the node in the certificate of a connection.
    fn member(&self, connection: &Connection<Pipe>) -> Option<u64> {
        let (info, assigned) = (connection.info(), self.assigned.borrow());
        let peer =
            info.peer.as_ref().filter(|it| matches!(it.role, Role::Manager | Role::Worker))?;
        let relaying = relaying(&assigned).filter(|it| it.own.is_relay && !info.signer.former)?;
        Some(relaying.nodes.get(&peer.node_id.parse::<NodeId>().ok()?)?.number)
    }

    async fn hand_over(&self, socket: OwnedFd, handover: Handover) -> io::Result<()> {
        let run_dir = self.run_dir.clone();
        let adopt = move || Client::connect(&run_dir)?.adopt(socket.as_fd(), handover);
        weft_proto::task::spawn_blocking(adopt).await?.map_err(io::Error::other)
    }
}

/// Returns the socket of a direct connection, or of one that the edge has passed on. The buffer of
/// that is empty, because a client sends nothing before it is accepted.
fn socket_of(pipe: Pipe) -> io::Result<OwnedFd> {
    match (pipe as Box<dyn Any + Send>).downcast::<TcpStream>() {
        Ok(direct) => Ok(direct.into_std()?.into()),
        Err(other) => {
            let passed = other.downcast::<BufReader<UnixStream>>();
            Ok(passed.map_err(|_| ErrorKind::Unsupported)?.into_inner().into_std()?.into())
        }
    }
}

fn relaying((_, assignments): &Assigned) -> Option<&RelayingItem> {
    match assignments.items.get(&ItemKey::Node)? {
        Item::Node(node) => node.relaying.as_deref(),
        _ => None,
    }
}

fn handover(node: u64, is_client: bool, secrets: ExtractedSecrets) -> io::Result<Handover> {
    let keys = traffic_key(secrets.tx).zip(traffic_key(secrets.rx));
    let (sending, receiving) = keys.ok_or(ErrorKind::Unsupported)?;
    Ok(Handover { node, is_client, sending, receiving })
}

fn traffic_key((sequence, secrets): (u64, ConnectionTrafficSecrets)) -> Option<TrafficKey> {
    let (cipher, bytes, iv) = match secrets {
        ConnectionTrafficSecrets::Aes128Gcm { key, iv } => (Cipher::Aes128Gcm, key, iv),
        ConnectionTrafficSecrets::Aes256Gcm { key, iv } => (Cipher::Aes256Gcm, key, iv),
        ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv } => {
            (Cipher::ChaCha20Poly1305, key, iv)
        }
        _ => return None,
    };
    let mut key = [0; 32];
    key.get_mut(..bytes.as_ref().len())?.copy_from_slice(bytes.as_ref());
    Some(TrafficKey { cipher, key: Key(key), iv: iv.as_ref().try_into().ok()?, sequence })
}
