//! Shared by a manager's tasks and services: the store, the order of decisions, sessions and
//! connections to other nodes.

mod actor;
mod agents;
mod callbacks;
mod channels;
mod claims;

mod concurrent;
mod decide;
pub(crate) mod edges;
mod health;
mod named;
mod plugins;
mod raft_line;
pub(crate) mod requests;
mod restrictions;
mod sites;
mod status;
mod term;
mod transport;

use std::sync::{Arc, Mutex};

use tokio_util::sync::CancellationToken;
use weft_identity::LiveIdentity;
use weft_manager_controller::ids::{IdSource, SeededIds};
use weft_model::{ClusterId, NodeId};
use weft_proto::allocator::Allocator;

use crate::{
    admit::Store,
    ca::Throttle,
    clock::Clock,
    config::{ManagerConfig, ManagerTimings},
    dispatcher::Sessions,
    fault_board::FaultBoard,
    history::History,
};

pub(crate) use actor::Actor;
pub(crate) use callbacks::Line;
pub(crate) use channels::{Channels, Reserved, Stream};
use claims::InFlight;
pub(crate) use decide::OnBehalf;
pub(crate) use named::{named, parse_request_id};
pub(crate) use plugins::Granted;
pub(crate) use raft_line::STREAM_LIFETIME;
pub(crate) use status::{no_leader, read_failed, write_failed};
pub(crate) use transport::RaftTransport;

pub(crate) struct Core {
    pub(crate) store: Store,
    pub(crate) node: NodeId,
    pub(crate) number: u64,
    pub(crate) cluster: ClusterId,
    pub(crate) identity: LiveIdentity,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) timings: ManagerTimings,
    pub(crate) plugins: Option<Arc<dyn Allocator>>,
    pub(crate) sessions: Sessions,
    pub(crate) history: History,
    pub(crate) audit: Option<Arc<crate::audit::AuditLog>>,
    pub(crate) faults: FaultBoard,
    pub(crate) health: health::Health,
    /// Changes when a caller may have lost a permission.
    pub(crate) restrictions: tokio::sync::watch::Sender<()>,
    pub(crate) channels: Channels,
    pub(crate) wrong_tokens: Mutex<Throttle>,
    /// Cancelled at shutdown, which ends open streams.
    pub(crate) closing: CancellationToken,
    ids: Mutex<SeededIds>,
    /// Held from reading the state until a decision is written, so that two calls do not choose the
    /// same ID or address. Writes that claim their resources in `in_flight` share it.
    pub(crate) deciding: tokio::sync::RwLock<()>,
    pub(crate) in_flight: InFlight,
}

impl Core {
    pub(crate) fn new(config: ManagerConfig, store: Store, channels: Channels) -> Self {
        Self {
            history: History::new(store.view()),
            audit: config.audit,
            faults: FaultBoard::default(),
            health: Default::default(),
            restrictions: Default::default(),
            store,
            node: config.node,
            number: config.number,
            cluster: config.cluster,
            identity: config.identity,
            clock: config.clock,
            timings: config.timings,
            plugins: config.plugins,
            sessions: Sessions::default(),
            channels,
            wrong_tokens: Mutex::default(),
            closing: CancellationToken::new(),
            ids: Mutex::new(SeededIds::new(config.seed)),
            deciding: tokio::sync::RwLock::new(()),
            in_flight: InFlight::default(),
        }
    }

    /// Calls `make` with the source of new IDs.
    pub(crate) fn with_ids<T>(&self, make: impl FnOnce(&mut dyn IdSource) -> T) -> T {
        make(&mut *self.ids.lock().expect("drawing an ID does not panic"))
    }
}
