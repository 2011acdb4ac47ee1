//! The local engine: containers and networks that belong to this node alone and to no cluster.
//!
//! [`store`] owns the node's own `State`, which [`log`] stores on disk. [`owners`] runs an
//! [`owner`] for each container, which passes each [`run`] to the driver. [`make`] and [`files`]
//! configure it. [`calls`] has the operations of users, [`choose`] the choices made for them.
//!
//! **Architecture invariant:** the managers are contacted only for addresses on cluster networks,
//! and for secrets.

mod calls;
mod change;
mod choose;
mod connect;
mod create;
mod devices;
mod error;
mod files;
mod leases;
pub mod live;
pub mod log;
mod make;
mod name;
mod named;
mod networks;
mod owner;
mod owners;
mod pair;
mod plugins;
mod predefined;
mod published;
mod run;
mod secrets;
mod shared;
pub mod store;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::{Arc, atomic::AtomicU16},
};

use tokio::sync::watch;
use weft_model::{ContainerId, State, object::Holder};
use weft_worker_runtime::{Found, Phase};

pub use calls::Attachment;
pub(crate) use choose::unpublished;
pub use create::CreatedContainer;
pub use error::CallError;
pub use live::Live;
pub use log::LogError;
pub(crate) use make::is_ours;
pub(crate) use named::of_container;
pub use predefined::Pending;
pub use store::{LocalStore, ProposeError};
pub use weft_ipam::AddressPool;

use crate::network::reconciler::{Own, SandboxConfig};
use crate::{
    attach::AttachmentBackend, containers::context::Context, network::defaults::Defaults,
    network::drivers::PerPlugin,
};

/// Directory of the engine, below the state directory.
const DIRECTORY: &str = "local";

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("failed to read this node's state")]
    Log(#[from] LogError),
    #[error("failed to create the default networks")]
    Networks(#[from] ProposeError),
    #[error("failed to read the routes of this host")]
    Facts(#[from] crate::host::facts::FactError),
}

/// The engine after its state was read, before anything runs.
pub struct Opened {
    store: LocalStore,
    defaults: Arc<Defaults>,
    pending: Vec<Pending>,
    directory: PathBuf,
    state_dir: PathBuf,
}

pub struct LocalEngine {
    pub(crate) store: LocalStore,
    pub(crate) table: live::Table,
    pub(crate) defaults: Arc<Defaults>,
    pub(crate) context: Arc<Context>,
    pub(crate) backend: Arc<dyn AttachmentBackend>,
    directory: PathBuf,
    state_dir: PathBuf,
    /// Host port that was chosen last; 0 before the first.
    port_cursor: AtomicU16,
    leases: leases::Leases,
    names: name::Names,
    /// Held while a spec is changed in both the state and the runtime.
    changing: tokio::sync::Mutex<()>,
    /// Held while resources are returned to a plugin.
    releasing: PerPlugin<()>,
    /// Daemon settings that are not in effect.
    pending: watch::Sender<Vec<Pending>>,
    /// Notifies when a file in the /etc of a container was written.
    etc_written: watch::Sender<()>,
}

/// Containers that an earlier run of the daemon left in the state, each with its container in the
/// runtime, if any. All others are new and have never run.
pub type Leftovers = BTreeMap<ContainerId, Option<Found>>;

impl Opened {
    /// Reads the state.
    ///
    /// # Errors
    /// If that fails: without the state, its containers would be treated as unknown.
    pub fn open(state_dir: &Path, defaults: Defaults) -> Result<Self, StartError> {
        let directory = state_dir.join(DIRECTORY);
        let store = LocalStore::open(&directory)?;
        let (defaults, state_dir) = (Arc::new(defaults), state_dir.to_owned());
        Ok(Self { store, defaults, pending: Vec::new(), directory, state_dir })
    }

    /// Creates the predefined networks or updates them to the daemon's settings, as far as the
    /// running containers in `found` allow.
    pub fn configure(&mut self, found: &[Found]) -> Result<(), StartError> {
        let runs = |found: &&Found| matches!(found.status.phase, Phase::Starting | Phase::Running);
        let running: BTreeSet<ContainerId> =
            found.iter().filter(runs).filter_map(|found| found.id.as_str().parse().ok()).collect();
        let runs: predefined::Runs = Arc::new(move |container| running.contains(&container.id));
        self.pending = predefined::configure(&self.store, &self.defaults, &runs)?;
        self.pending.iter().for_each(Pending::log);
        Ok(())
    }

    pub fn own(&self) -> Own {
        Own { state: self.store.watch(), defaults: Arc::clone(&self.defaults) }
    }

    /// Sorts `found` into containers in the state, unknown containers of `weft run`, and others.
    pub fn sort_found(&self, found: Vec<Found>) -> (Leftovers, Vec<Found>, Vec<Found>) {
        let state = self.store.state();
        let mut own: Leftovers = state.containers().map(|known| (known.id, None)).collect();
        let (mut unknown, mut others) = (Vec::new(), Vec::new());
        for found in found {
            let id = found.id.as_str().parse().ok();
            match id.filter(|id| state.container(*id).is_some()) {
                Some(id) => {
                    own.insert(id, Some(found));
                }
                None if make::is_ours(&found) => unknown.push(found),
                None => others.push(found),
            }
        }
        (own, unknown, others)
    }

    /// Returns the sandboxes of running containers, for the first reconciliation.
    pub fn adopted(&self, leftovers: &Leftovers) -> BTreeMap<Holder, SandboxConfig> {
        let state = self.store.state();
        let sandbox_config = |(id, found): (&ContainerId, &Option<Found>)| {
            let found = found.as_ref().filter(|found| found.status.phase == Phase::Running)?;
            let container = state.container(*id)?;
            let sandbox =
                make::sandbox(container, &self.defaults, found.netns()?, found.status.dns_port);
            Some((Holder::Container(*id), sandbox?))
        };
        leftovers.iter().filter_map(sandbox_config).collect()
    }

    /// Connects the engine to the rest of the worker; [`LocalEngine::run`] drives the containers.
    pub fn into_local(
        self,
        context: Arc<Context>,
        backend: Arc<dyn AttachmentBackend>,
    ) -> Arc<LocalEngine> {
        Arc::new(LocalEngine {
            store: self.store,
            table: live::Table::default(),
            defaults: self.defaults,
            context,
            backend,
            directory: self.directory,
            state_dir: self.state_dir,
            port_cursor: AtomicU16::new(0),
            leases: leases::Leases::default(),
            names: name::Names::default(),
            changing: tokio::sync::Mutex::default(),
            releasing: PerPlugin::default(),
            pending: watch::Sender::new(self.pending),
            etc_written: watch::Sender::default(),
        })
    }
}

impl LocalEngine {
    pub fn state(&self) -> Arc<State> {
        self.store.state()
    }

    pub fn live(&self, id: ContainerId) -> Live {
        self.table.live(id)
    }
}
