//! The built-in runtime, which needs nothing but this binary: a shim for each container, and helper
//! processes that create them.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, broadcast, watch};
use tokio::task::AbortHandle;

use crate::layout::{Layout, containers};
use crate::shim::{self, Shim};
use crate::{
    ContainerId, Created, Defaults, Ended, Error, Found, NetNamespace, Phase, Status,
    cgroup::Parents, make, pid, program, status::ShimStatus, stored::StoredContainer, verbs,
};

mod config;
mod control;
mod copy;
mod counters;
mod events;
mod locks;
mod options;
mod plugins;
mod runtime;
mod suspend;
mod trees;
mod volumes;

pub use counters::Meter;

pub use config::EmbeddedConfig;
pub use copy::Copying;
pub use suspend::Suspended;

/// How long a container may still write after its release has ended its watcher.
const RELEASE_TIME: Duration = Duration::from_secs(1);
/// Container ends that a receiver may lag behind.
const ENDED_QUEUE: usize = 1024;

/// The built-in [`Runtime`]. Cheap to clone; its watchers end with the last clone.
#[derive(Clone)]
pub struct Embedded {
    inner: Arc<Inner>,
}

struct Inner {
    run_dir: PathBuf,
    state_dir: PathBuf,
    /// Resolved directories with Weft's keys and state.
    protected: Vec<PathBuf>,
    program: OwnedFd,
    helper: OwnedFd,
    helper_args: Vec<OsString>,
    cgroups: Parents,
    defaults: watch::Sender<Defaults>,
    ended: broadcast::Sender<Ended>,
    watchers: Mutex<BTreeMap<ContainerId, AbortHandle>>,
    port_conflicts: AtomicU64,
    /// Locks held while a container is created or removed. During that time a shim that does not
    /// answer may be starting or stopping, so its state is checked again under the lock.
    change_locks: locks::Locks,
    /// Locks held by a start, and by a copy that has mounted the layer: two overlays cannot share one.
    layer_locks: locks::Locks,
    suspend_locks: locks::Locks,
    volume_locks: suspend::VolumeLocks,
    /// Containers whose event `die` is still due.
    running: Mutex<BTreeSet<ContainerId>>,
    /// Containers that this daemon has asked to stop since their start.
    asked_to_stop: Mutex<BTreeSet<ContainerId>>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        let watchers = self.watchers.get_mut();
        watchers.values().for_each(AbortHandle::abort);
    }
}

/// Returns the network namespace of a process.
pub(super) fn netns(pid: i32) -> PathBuf {
    format!("/proc/{pid}/ns/net").into()
}

impl Embedded {
    /// Creates the two directories and opens the programs. `list` finds the containers of an
    /// earlier daemon.
    pub fn new(config: EmbeddedConfig) -> Result<Self, Error> {
        let mut protected = Vec::new();
        for dir in [&config.run_dir, &config.state_dir] {
            let containers = containers(dir);
            fs::create_dir_all(&containers)
                .map_err(Error::io("cannot create directory", &containers))?;
            let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
            fs::set_permissions(&containers, private)
                .map_err(Error::io("cannot set the mode of", &containers))?;
        }
        let given = [&config.run_dir, &config.state_dir].into_iter().chain(&config.hidden);
        for dir in given {
            // A missing directory holds no keys.
            protected.extend(fs::canonicalize(dir));
        }
        let real = |dir: &Path| fs::canonicalize(dir).map_err(Error::io("cannot resolve", dir));
        let run_dir = real(&config.run_dir)?;
        let cgroups = Parents::detect(&run_dir);
        cgroups.clear_service();
        let inner = Inner {
            run_dir,
            state_dir: real(&config.state_dir)?,
            protected,
            program: shim::program()?,
            helper: program::open_program(&config.helper)?,
            helper_args: config.helper_args,
            defaults: watch::Sender::new(config.defaults),
            cgroups,
            ended: broadcast::Sender::new(ENDED_QUEUE),
            watchers: Mutex::default(),
            port_conflicts: AtomicU64::new(0),
            change_locks: locks::Locks::default(),
            layer_locks: locks::Locks::default(),
            suspend_locks: locks::Locks::default(),
            volume_locks: suspend::VolumeLocks::default(),
            asked_to_stop: Mutex::default(),
            running: Mutex::default(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns the state directory and the run directory.
    pub fn directories(&self) -> [&std::path::Path; 2] {
        [&self.inner.state_dir, &self.inner.run_dir]
    }

    fn layout(&self, id: &ContainerId) -> Layout {
        Layout::new(&self.inner.run_dir, &self.inner.state_dir, id)
    }

    /// Runs blocking work on a thread that may block.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Inner) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let inner = self.inner.clone();
        tokio::task::spawn_blocking(move || work(&inner)).await.map_err(|e| Error::Os {
            what: "blocking task failed",
            source: std::io::Error::other(e),
        })?
    }

    /// Reports the end of a container, once.
    fn watch(&self, id: &ContainerId, mut shim: Shim) {
        let mut watchers = self.inner.watchers.lock();
        let Entry::Vacant(free) = watchers.entry(id.clone()) else { return };
        let ended = self.inner.ended.clone();
        let (id, layout) = (id.clone(), self.layout(id));
        let task = tokio::spawn(async move {
            let phase = match shim.wait().await {
                Ok(report) => report.status.phase,
                Err(error) => {
                    let left = layout.clone();
                    // `list` and `remove` try again to kill what is left.
                    let _ = tokio::task::spawn_blocking(move || make::kill_leftovers(&left)).await;
                    saved_exit(&layout).unwrap_or(Phase::Failed { reason: error.to_string() })
                }
            };
            // Fails if there is no receiver.
            let _ = ended.send(Ended { id, phase });
        });
        free.insert(task.abort_handle());
    }

    /// Resolves when the present run of a container writes no more output. It waits through the
    /// container's watcher, because a shim serves only a few connections at once.
    fn end_of_run(&self, id: &ContainerId) -> impl Future<Output = ()> + Send + use<> {
        let watchers = self.inner.watchers.lock();
        let (watcher, me, id) = (watchers.get(id).cloned(), self.clone(), id.clone());
        async move {
            let patience = if watcher.is_some() { RELEASE_TIME } else { Duration::MAX };
            while watcher.as_ref().is_some_and(|watcher| !watcher.is_finished()) {
                tokio::time::sleep(super::logs::FOLLOW_POLL).await;
            }
            // Whatever the result, nothing more will be written.
            let _ = tokio::time::timeout(patience, super::Runtime::wait(&me, &id)).await;
        }
    }

    fn is_watched(&self, id: &ContainerId) -> bool {
        self.inner.watchers.lock().contains_key(id)
    }

    /// Restores the limits of a container that an earlier daemon started, and ends its suspension.
    async fn adopt(&self, id: &ContainerId) -> Result<(), Error> {
        let _guard = self.lock_changes(id).await;
        let layout = self.layout(id);
        self.resume(id);
        self.blocking(move |inner| make::adopt(&layout, &inner.cgroups)).await
    }

    fn unwatch(&self, id: &ContainerId) {
        let mut watchers = self.inner.watchers.lock();
        if let Some(old) = watchers.remove(id) {
            old.abort();
        }
    }

    /// Waits until no other call creates or removes this container, and prevents it while the guard
    /// lives.
    async fn lock_changes(&self, id: &ContainerId) -> OwnedMutexGuard<()> {
        self.inner.change_locks.lock(id).await
    }

    /// Returns a container as it is now, and its shim, if it runs, to be watched.
    async fn find(&self, id: &ContainerId) -> Result<(Found, Option<Shim>), Error> {
        let layout = self.layout(id);
        if let Ok(mut shim) = Shim::connect(id, &layout).await
            && let Ok(report) = shim.state().await
        {
            let kept = StoredContainer::load(&layout)?;
            return Ok((found(id, kept, report.status), Some(shim)));
        }
        let _guard = self.lock_changes(id).await;
        let kept = StoredContainer::load(&layout)?;
        let asked = match Shim::connect(id, &layout).await {
            Ok(mut shim) => shim.state().await.map(|report| (report, shim)),
            Err(error) => Err(error),
        };
        let rebooted = asked.is_err() && pid::is_of_earlier_boot(&layout);
        let (status, shim) = match asked {
            Ok((report, shim)) => (report.status, Some(shim)),
            Err(_) => (self.without_shim(layout).await?, None),
        };
        Ok((Found { rebooted, ..found(id, kept, status) }, shim))
    }

    /// Returns the status of a container whose shim does not answer, after killing what it left
    /// running.
    async fn without_shim(&self, layout: Layout) -> Result<Status, Error> {
        self.blocking(move |_| {
            make::kill_leftovers(&layout)?;
            let report = pid::saved_status(&layout);
            Ok(match (saved_exit(&layout), report) {
                (Some(phase), Some(report)) => {
                    Status { phase, pid: None, shim_pid: 0, dns_port: None, ..report.status }
                }
                _ => Status::failed("the shim has exited"),
            })
        })
        .await
    }

    fn exists(&self, id: &ContainerId) -> Result<Layout, Error> {
        let layout = self.layout(id);
        if layout.state.exists() || layout.run.exists() {
            Ok(layout)
        } else {
            Err(Error::NotFound { id: id.clone() })
        }
    }

    fn kept(&self, id: &ContainerId) -> Result<StoredContainer, Error> {
        StoredContainer::load(&self.layout(id))?.ok_or_else(|| Error::NotFound { id: id.clone() })
    }

    async fn shim(&self, id: &ContainerId) -> Result<Shim, Error> {
        Shim::connect(id, &self.exists(id)?).await
    }

    fn argv(&self, layout: &Layout) -> Vec<Vec<u8>> {
        let own =
            [OsString::from("weft")].into_iter().chain(self.inner.helper_args.iter().cloned());
        let words = [
            OsString::from(verbs::CREATE),
            layout.run.clone().into_os_string(),
            layout.state.clone().into_os_string(),
            netns(std::process::id().cast_signed()).into_os_string(),
        ];
        own.chain(words).map(OsString::into_vec).collect()
    }

    /// Prepares a container with `prepare`, starts its shim and requests its sockets.
    async fn make(
        &self,
        id: &ContainerId,
        prepare: impl FnOnce(&Inner, &Layout) -> Result<StoredContainer, Error> + Send + 'static,
    ) -> Result<Created, Error> {
        let layout = self.layout(id);
        let of = layout.clone();
        let kept = self
            .blocking(move |inner| {
                let kept = prepare(inner, &of)?;
                crate::failpoint!("container.make.prepared");
                shim::start(&inner.program, &kept.config, &of, &inner.cgroups)?;
                crate::failpoint!("container.make.shim");
                Ok(kept)
            })
            .await?;
        let mut shim = Shim::connect(id, &layout).await?;
        let ShimStatus { status, .. } = shim.state().await?;
        let dns = match kept.config.network {
            NetNamespace::Own => Some(shim.dns().await?),
            NetNamespace::Host | NetNamespace::Join(_) => None,
        };
        self.watch(id, shim);
        let missing = kept.applied.missing;
        Ok(Created { netns: netns(status.shim_pid), shim_pid: status.shim_pid, dns, missing })
    }

    /// Stops a container and leaves what a reboot would: its state directory, from which it can be
    /// renewed.
    pub async fn unload(&self, id: &ContainerId) -> Result<(), Error> {
        let _guard = self.lock_changes(id).await;
        self.unwatch(id);
        let layout = self.layout(id);
        // A shim that does not answer is killed below.
        let _ = self.shut_down(id).await;
        self.blocking(move |inner| make::unload(&layout, &inner.cgroups)).await
    }

    /// Stops and removes a container. The caller holds its change lock.
    async fn remove_locked(&self, id: &ContainerId) -> Result<(), Error> {
        self.unwatch(id);
        let layout = self.layout(id);
        // A shim that does not answer is killed below.
        let _ = self.shut_down(id).await;
        crate::failpoint!("container.remove.shim");
        self.blocking(move |inner| make::clean(&layout, &inner.cgroups)).await
    }
}

fn found(id: &ContainerId, kept: Option<StoredContainer>, status: Status) -> Found {
    let paused = status.pid.is_some() && kept.as_ref().is_some_and(|kept| kept.applied.is_frozen());
    let (config, missing) = kept.map(|kept| (kept.config, kept.applied.missing)).unzip();
    let missing = missing.unwrap_or_default();
    Found { id: id.clone(), config, status, paused, rebooted: false, missing }
}

/// Returns the final phase that an exited shim has saved, if any.
fn saved_exit(layout: &Layout) -> Option<Phase> {
    let phase = pid::saved_status(layout)?.status.phase;
    matches!(phase, Phase::Exited(_)).then_some(phase)
}
