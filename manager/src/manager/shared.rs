//! State shared by a manager's tasks and services.

use std::sync::{Arc, Mutex};

use tokio_util::sync::CancellationToken;
use weft_identity::LiveIdentity;
use weft_manager_controller::ids::{IdSource, SeededIds};
use weft_model::{ClusterId, NodeId, State};
use weft_proto::allocator::Allocator;

use super::{channels::Channels, claims::InFlight, config::ManagerTimings};
use crate::{
    api::history::History, ca::Throttle, clock::Clock, dispatcher::Sessions, store::Store,
};

pub(crate) struct Core {
    pub(crate) store: Store<State>,
    pub(crate) node: NodeId,
    pub(crate) number: u64,
    pub(crate) cluster: ClusterId,
    pub(crate) identity: LiveIdentity,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) timings: ManagerTimings,
    pub(crate) plugins: Option<Arc<dyn Allocator>>,
    pub(crate) sessions: Sessions,
    pub(crate) history: History,
    /// Changes when a caller may have lost a permission.
    pub(crate) restrictions: tokio::sync::watch::Sender<()>,
    pub(crate) channels: Channels,
    pub(crate) wrong_tokens: Mutex<Throttle>,
    /// Cancelled at shutdown, which ends open streams.
    pub(crate) closing: CancellationToken,
    pub(super) ids: Mutex<SeededIds>,
    /// Held from reading the state until a decision is written, so that two calls do not choose the
    /// same ID or address. Writes that claim their resources in `in_flight` share it.
    pub(crate) deciding: tokio::sync::RwLock<()>,
    pub(crate) in_flight: InFlight,
}

impl Core {
    /// Calls `make` with the source of new IDs.
    pub(crate) fn with_ids<T>(&self, make: impl FnOnce(&mut dyn IdSource) -> T) -> T {
        make(&mut *self.ids.lock().expect("drawing an ID does not panic"))
    }
}
