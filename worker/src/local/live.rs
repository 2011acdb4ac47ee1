//! Current status of containers, and the channels between callers and drivers.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use weft_model::ContainerId;
use weft_worker_runtime::{AttachConfig, AttachSession, Error};

use crate::containers::health::Health;

/// Activity of a container, as its owner sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Activity {
    /// Not running, and no restart is due.
    #[default]
    Down,
    /// Being created and started.
    Starting,
    Up {
        /// Pid of its first process on the host.
        pid: i32,
        since: SystemTime,
    },
    /// Ended, and about to be restarted.
    Restarting,
    Removing,
}

/// End of a run that this daemon started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunOutcome {
    /// [`Live::run`] of that run.
    pub run: u64,
    /// Exit code of the command; 125 to 127 if it never ran.
    pub exit_code: i32,
    /// Reason why it did not run; empty if it did.
    pub error: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// `Container::starts` of the request.
    pub start: u64,
    /// 125, 126 or 127, as in Docker.
    pub exit_code: i32,
    pub message: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Live {
    pub phase: Activity,
    /// Value of `Container::starts` that was handled last.
    pub start: u64,
    /// Number of the current or last run, counted since the daemon started.
    pub run: u64,
    /// Restarts by policy since the last requested start.
    pub restarts: u32,
    pub ended: Option<RunOutcome>,
    /// Failure of the last start.
    pub failed: Option<Failure>,
    /// Health while it runs; `None` without a health check.
    pub health: Option<Health>,
    /// Number of reported failures of its removal, and the last error.
    pub not_removed: (u64, String),
    /// The container was removed and has no driver.
    pub gone: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StopOptions {
    /// Time between the stop signal and SIGKILL; `None`: the container's own.
    pub grace: Option<Duration>,
    /// Send SIGKILL at once.
    pub kill: bool,
    /// Do not restart the container, whatever its policy.
    pub last: bool,
}

/// A client that is attached when the container is created, before it starts.
pub struct Attaching {
    pub config: AttachConfig,
    /// Receives the session and the number of its run.
    pub tell: oneshot::Sender<Result<(AttachSession, u64), Error>>,
}

/// Shared status of one container and its driver.
#[derive(Default)]
pub struct ContainerHandle {
    pub live: watch::Sender<Live>,
    stop_options: Mutex<StopOptions>,
    attaching: Mutex<Vec<Attaching>>,
}

impl ContainerHandle {
    pub fn update(&self, change: impl FnOnce(&mut Live)) {
        self.live.send_modify(change);
    }

    pub fn set_stop_options(&self, options: StopOptions) {
        *self.stop_options.lock() = options;
    }

    /// Returns and resets the options for this stop.
    pub fn take_stop_options(&self) -> StopOptions {
        std::mem::take(&mut *self.stop_options.lock())
    }

    /// Queues a client for the next start.
    pub fn attach(&self, attaching: Attaching) {
        self.attaching.lock().push(attaching);
    }

    /// Returns and removes the queued clients.
    pub fn take_attaching(&self) -> Vec<Attaching> {
        std::mem::take(&mut *self.attaching.lock())
    }
}

#[derive(Default)]
pub struct Table {
    handles: Mutex<BTreeMap<ContainerId, Arc<ContainerHandle>>>,
}

impl Table {
    /// Returns the handle of a container, creating it if needed.
    pub fn handle(&self, id: ContainerId) -> Arc<ContainerHandle> {
        Arc::clone(self.handles.lock().entry(id).or_default())
    }

    pub fn live(&self, id: ContainerId) -> Live {
        self.handles
            .lock()
            .get(&id)
            .map_or_else(Live::default, |handle| handle.live.borrow().clone())
    }

    /// Removes a handle. Its subscribers see that the container is gone.
    pub fn forget(&self, id: ContainerId) {
        if let Some(handle) = self.handles.lock().remove(&id) {
            handle.update(|live| live.gone = true);
        }
    }
}
