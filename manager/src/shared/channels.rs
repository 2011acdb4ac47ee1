//! Connections to other nodes, shared by all callers.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, OnceLock},
    time::Duration,
};

use tonic::{Status, transport::Channel};
use weft_identity::{
    Detours, HostPort, LiveIdentity, address::HostPortError, channel, member_channel_with,
};
use weft_model::{NodeId, State, spec::Role};

use super::{callbacks::Callbacks, raft_line::RaftLine};

/// Number of addresses from which idle connections are dropped. Those of Raft are counted apart, so
/// that a call to every node does not interrupt it.
const ADDRESSES_MAX: usize = 256;
/// Maximum number of streams per connection. The server accepts 128; a call beyond that would wait
/// until a stream ends, which may never happen with a watch.
const STREAMS_MAX: usize = 100;

/// Streams to one node from which no further log is read. A node accepts 64 connections from one
/// address, and Raft, sessions and commands need some of them.
const LOGS_MAX: usize = 3_000;

/// Raft messages from this size in bytes use the second connection.
const LARGE_MESSAGE: usize = 16 * 1024;

/// Time for which a node that is not known to be closed is only dialled.
const HEAD_START: Duration = Duration::from_millis(250);

/// Returns the manager's state, while it runs.
type View = Box<dyn Fn() -> Option<Arc<State>> + Send + Sync>;

/// Connections by address, shared by all clones.
#[derive(Clone)]
pub(crate) struct Channels(Arc<Inner>);

struct Inner {
    identity: LiveIdentity,
    /// Whether the addresses are those of a simulation, which must never reach a real network.
    is_simulated: bool,
    open: Mutex<Open>,
    callbacks: Callbacks,
    /// Set later, because the store needs the channels.
    view: OnceLock<View>,
    /// Errors of the managers whose last Raft message failed because of a clock, by address.
    wrong_clocks: Mutex<BTreeMap<String, String>>,
}

#[derive(Default)]
struct Open {
    /// Serial number of the certificate that the connections were opened with.
    serial: String,
    by_address: BTreeMap<String, Vec<Connection>>,
    /// Connections for Raft messages, by address and by whether they carry the large ones.
    raft: BTreeMap<(String, bool), Arc<RaftLine>>,
}

struct Connection {
    channel: Channel,
    /// Reference count: one clone per stream.
    streams: Arc<()>,
}

impl Connection {
    fn streams(&self) -> usize {
        Arc::strong_count(&self.streams) - 1
    }
}

pub(crate) struct Reserved {
    pub(crate) channel: Channel,
    pub(crate) stream: Stream,
}

/// Releases the reserved stream when dropped; keep it until the response has ended.
pub(crate) struct Stream {
    _streams: Arc<()>,
}

impl Channels {
    pub(crate) fn new(identity: LiveIdentity) -> Self {
        Self::of(identity, false)
    }

    /// Returns channels that refuse every address.
    pub(crate) fn simulated(identity: LiveIdentity) -> Self {
        Self::of(identity, true)
    }

    fn of(identity: LiveIdentity, is_simulated: bool) -> Self {
        let (open, callbacks, view, wrong_clocks) = Default::default();
        Self(Arc::new(Inner { identity, is_simulated, open, callbacks, view, wrong_clocks }))
    }

    /// Sets the source of the state, which says which nodes are closed.
    pub(crate) fn follow(&self, view: View) {
        self.0.view.get_or_init(|| view);
    }

    pub(crate) fn callbacks(&self) -> &Callbacks {
        &self.0.callbacks
    }

    /// Records the error of the last Raft message to `address`, if it had one.
    pub(crate) fn note_raft_error(&self, address: &str, error: Option<&tonic::Status>) {
        let mut wrong = self.0.wrong_clocks.lock().expect("lock is not poisoned");
        match error.filter(|error| weft_identity::is_clock_error(*error)) {
            Some(error) => wrong.insert(address.to_owned(), error.message().to_owned()),
            None => wrong.remove(address),
        };
    }

    /// Returns the error of the last Raft message to `address`, if a clock has caused it.
    pub(crate) fn wrong_clock(&self, address: &str) -> Option<String> {
        self.0.wrong_clocks.lock().expect("lock is not poisoned").get(address).cloned()
    }

    /// Returns the connection for Raft messages of `size` bytes to the manager at `address`. Large
    /// messages have a connection of their own, because on a slow line they would delay heartbeats.
    /// The connection is dialled on first use, and again after the certificate was renewed, so that
    /// a new role takes effect at once.
    pub(crate) fn raft(&self, address: &str, size: usize) -> Result<Arc<RaftLine>, HostPortError> {
        let (mut open, key) = (self.open(), (address.to_owned(), size > LARGE_MESSAGE));
        if let Some(line) = open.raft.get(&key) {
            return Ok(Arc::clone(line));
        }
        let line = Arc::new(RaftLine::new(channel(&self.0.identity, &address.parse()?), key.1));
        open.raft.insert(key, Arc::clone(&line));
        Ok(line)
    }

    /// Reserves a stream to the manager at `address`.
    pub(crate) fn manager(&self, address: &str) -> Result<Reserved, HostPortError> {
        self.get(address.to_owned(), address, channel)
    }

    /// Returns the connection to `node` at `address`; it fails if another node answers there.
    /// Only for calls that end soon: all others need [`Self::reserve_node`].
    pub(crate) fn node(&self, address: &str, node: NodeId) -> Result<Channel, HostPortError> {
        self.reserve_node(address, node).map(|reserved| reserved.channel)
    }

    /// Reserves a stream to `node` at `address`; it fails if another node answers there.
    pub(crate) fn reserve_node(
        &self,
        address: &str,
        node: NodeId,
    ) -> Result<Reserved, HostPortError> {
        let inner = Arc::downgrade(&self.0);
        let detours = move || inner.upgrade().map(|it| it.detours(node)).unwrap_or_default();
        let dial = |own: &_, to: &_| member_channel_with(own, to, &node.to_string(), detours);
        self.get(node_key(address, node), address, dial)
    }

    /// Checks that the connections to `node` have room for another log.
    pub(crate) fn admit_log(&self, address: &str, node: NodeId) -> Result<(), Status> {
        let open = self.open();
        let connections = open.by_address.get(&node_key(address, node)).into_iter().flatten();
        if connections.map(Connection::streams).sum::<usize>() >= LOGS_MAX {
            let message = format!("{LOGS_MAX} logs of this node are being read already");
            return Err(Status::resource_exhausted(message));
        }
        Ok(())
    }

    fn open(&self) -> MutexGuard<'_, Open> {
        let serial = self.0.identity.subject().serial;
        let mut open = self.0.open.lock().expect("lock is not poisoned");
        if open.serial != serial || open.raft.len() >= ADDRESSES_MAX {
            *open = Open { serial, ..Open::default() };
        }
        if open.by_address.len() >= ADDRESSES_MAX {
            open.by_address.retain(|_, all| all.iter().any(|connection| connection.streams() > 0));
        }
        open
    }

    fn get(
        &self,
        key: String,
        address: &str,
        dial: impl FnOnce(&LiveIdentity, &HostPort) -> Channel,
    ) -> Result<Reserved, HostPortError> {
        if self.0.is_simulated {
            return Err(HostPortError::Host);
        }
        let host_port: HostPort = address.parse()?;
        let mut open = self.open();
        let connections = open.by_address.entry(key).or_default();
        // Connections beyond the first are closed once they are idle.
        let mut first = true;
        connections.retain(|connection| std::mem::take(&mut first) || connection.streams() > 0);
        let free = connections.iter().position(|connection| connection.streams() < STREAMS_MAX);
        let index = free.unwrap_or_else(|| {
            let channel = dial(&self.0.identity, &host_port);
            connections.push(Connection { channel, streams: Arc::new(()) });
            connections.len() - 1
        });
        let Connection { channel, streams } = &connections[index];
        let stream = Stream { _streams: Arc::clone(streams) };
        Ok(Reserved { channel: channel.clone(), stream })
    }
}

impl Inner {
    /// Returns the ways to a node that may be closed: its line to this manager, and those to others.
    fn detours(&self, node: NodeId) -> Detours {
        let state = self.view.get().and_then(|view| view());
        let closed = state.filter(|state| state.node(node).is_some_and(|it| it.description.closed));
        let has_line = self.callbacks.line(node).is_some();
        let head_start = closed.is_none().then_some(HEAD_START);
        let mut detours = Detours { head_start, ways: Vec::new() };
        let own = self.identity.subject().node_id;
        for other in closed.iter().flat_map(|state| state.nodes()) {
            if other.spec.role == Role::Manager && other.id.to_string() != own {
                detours.through(&self.identity, other.description.address.into(), node);
            }
        }
        if has_line || closed.is_some() {
            // A line that is missing may be about to come back.
            let place = if has_line { 0 } else { detours.ways.len() };
            detours.ways.insert(place, Box::pin(self.callbacks.clone().request(node)));
        }
        detours
    }
}

fn node_key(address: &str, node: NodeId) -> String {
    format!("{node}@{address}")
}
