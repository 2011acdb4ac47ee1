//! The built-in runtime, which needs nothing but this binary: a shim for each container, and helper
//! processes that create them.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::{OwnedMutexGuard, broadcast, watch};
use tokio::task::AbortHandle;
use weft_model::secret::SecretData;

use super::cgroup::Parents;
use super::layout::{Layout, containers};
use super::secrets::Offer;
use super::shim::{self, Shim};
use super::status::ShimStatus;
use super::stored::StoredContainer;
use super::{
    AttachConfig, AttachSession, ContainerConfig, ContainerId, Created, Defaults, DnsSockets,
    Ended, Error, EtcFile, ExecConfig, ExecSession, Exit, Found, HostPort, LogQuery, LogStream,
    NetNamespace, Phase, Runtime, Status, attach, cgroup, exec, helper, log_driver, logs, make,
    ports, program,
};

mod config;
mod control;
mod copy;
mod events;
mod locks;
mod options;
mod trees;
mod volumes;

pub use config::EmbeddedConfig;
pub use copy::Copying;

/// Container ends that a receiver may lag behind.
const ENDED_QUEUE: usize = 1024;
/// How long a process may take to exit after SIGKILL.
const KILL_DEADLINE: Duration = Duration::from_secs(10);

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
    /// Containers whose event `die` is still due.
    running: Mutex<BTreeSet<ContainerId>>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        let watchers = self.watchers.get_mut().unwrap_or_else(PoisonError::into_inner);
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
    ///
    /// # Errors
    /// If a directory cannot be created or the helper cannot be opened.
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
            running: Mutex::default(),
        };
        Ok(Self { inner: Arc::new(inner) })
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
        let mut watchers = self.inner.watchers.lock().unwrap_or_else(PoisonError::into_inner);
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

    fn is_watched(&self, id: &ContainerId) -> bool {
        self.inner.watchers.lock().unwrap_or_else(PoisonError::into_inner).contains_key(id)
    }

    /// Restores the limits of a container that an earlier daemon started.
    async fn adopt(&self, id: &ContainerId) -> Result<(), Error> {
        let _guard = self.lock_changes(id).await;
        let layout = self.layout(id);
        self.blocking(move |inner| make::adopt(&layout, &inner.cgroups)).await
    }

    fn unwatch(&self, id: &ContainerId) {
        let mut watchers = self.inner.watchers.lock().unwrap_or_else(PoisonError::into_inner);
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
        let (status, shim) = match asked {
            Ok((report, shim)) => (report.status, Some(shim)),
            Err(_) => (self.without_shim(layout).await?, None),
        };
        Ok((found(id, kept, status), shim))
    }

    /// Returns the status of a container whose shim does not answer, after killing what it left
    /// running.
    async fn without_shim(&self, layout: Layout) -> Result<Status, Error> {
        self.blocking(move |_| {
            make::kill_leftovers(&layout)?;
            let report = make::saved_status(&layout);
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

    /// Connects to the shim of an existing container.
    async fn shim(&self, id: &ContainerId) -> Result<Shim, Error> {
        Shim::connect(id, &self.exists(id)?).await
    }

    fn argv(&self, layout: &Layout) -> Vec<Vec<u8>> {
        let own =
            [OsString::from("weft")].into_iter().chain(self.inner.helper_args.iter().cloned());
        let words = [
            OsString::from(helper::CREATE),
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
    ///
    /// # Errors
    /// If a process cannot be killed, or a cgroup or directory cannot be removed.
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

/// Returns the flags of the shim's `start` request for the main process's input and output.
fn start_flags(config: &ContainerConfig) -> Vec<u8> {
    let letters =
        [(config.spec.tty, b't'), (config.spec.open_stdin, b'i'), (config.stdin_once, b'o')];
    letters.into_iter().filter_map(|(wanted, letter)| wanted.then_some(letter)).collect()
}

fn found(id: &ContainerId, kept: Option<StoredContainer>, status: Status) -> Found {
    let paused = status.pid.is_some() && kept.as_ref().is_some_and(|kept| kept.applied.is_frozen());
    let (config, missing) = kept.map(|kept| (kept.config, kept.applied.missing)).unzip();
    Found { id: id.clone(), config, status, paused, missing: missing.unwrap_or_default() }
}

/// Returns the final phase that an exited shim has saved, if any.
fn saved_exit(layout: &Layout) -> Option<Phase> {
    let phase = make::saved_status(layout)?.status.phase;
    matches!(phase, Phase::Exited(_)).then_some(phase)
}

#[async_trait]
impl Runtime for Embedded {
    async fn list(&self) -> Result<Vec<Found>, Error> {
        let ids = self.blocking(|inner| make::ids(&inner.run_dir, &inner.state_dir)).await?;
        let mut all = Vec::with_capacity(ids.len());
        for id in ids {
            let (found, shim) = self.find(&id).await?;
            if shim.is_none() && self.exists(&id).is_err() {
                // Removed meanwhile.
                continue;
            }
            if let Some(shim) = shim
                && !matches!(found.status.phase, Phase::Exited(_))
            {
                if !self.is_watched(&id) {
                    self.adopt(&id).await?;
                    self.expect_end(&id);
                }
                self.watch(&id, shim);
            }
            all.push(found);
        }
        Ok(all)
    }

    async fn check_image(&self, dir: &Path) -> Result<(), Error> {
        let dir = dir.to_owned();
        self.blocking(move |inner| super::rootfs::image_dir(&dir, &inner.protected).map(drop)).await
    }

    fn embedded(&self) -> Option<&Embedded> {
        Some(self)
    }

    async fn create(&self, mut config: ContainerConfig) -> Result<Created, Error> {
        self.inner.defaults.borrow().apply(&mut config.spec);
        config.check()?;
        let id = config.id.clone();
        let _guard = self.lock_changes(&id).await;
        let made = self
            .make(&id, move |inner, layout| {
                config.cdi = inner.cdi(&config.spec)?;
                make::prepare(&config, layout, &inner.cgroups, &inner.protected)
            })
            .await;
        if made.as_ref().is_err_and(|e| !needs_no_cleanup(e)) {
            self.remove_locked(&id).await?;
        }
        if made.is_ok() {
            self.announce_task(&id, "create");
        }
        made
    }

    async fn renew(&self, id: &ContainerId) -> Result<Created, Error> {
        match self.status(id).await?.phase {
            Phase::Created | Phase::Starting | Phase::Running => {
                return Err(Error::AlreadyStarted { id: id.clone() });
            }
            Phase::Exited(_) | Phase::Failed { .. } => self.release(id).await?,
        }
        let of = id.clone();
        let _guard = self.lock_changes(id).await;
        self.make(id, move |inner, layout| {
            let mut kept = StoredContainer::load(layout)?.ok_or(Error::NotFound { id: of })?;
            kept.config.cdi = inner.cdi(&kept.config.spec)?;
            make::renew(kept, layout, &inner.cgroups, &inner.protected)
        })
        .await
    }

    async fn start(&self, id: &ContainerId) -> Result<i32, Error> {
        let layout = self.exists(id)?;
        let kept = self.kept(id)?;
        crate::failpoint!("container.start.begun");
        let _layer = self.inner.layer_locks.lock(id).await;
        copy::take_staged(&layout)?;
        let oom = kept.applied.oom_file.map_or_else(Vec::new, |p| p.into_os_string().into_vec());
        let mut shim = Shim::connect(id, &layout).await?;
        let start_flags = start_flags(&kept.config);
        let pid =
            shim.start(self.inner.helper.as_fd(), &start_flags, &oom, &self.argv(&layout)).await?;
        crate::failpoint!("container.start.done");
        events::publish(&kept.config, "start", &[]);
        self.expect_end(id);
        Ok(pid)
    }

    async fn start_with(&self, id: &ContainerId, secrets: &[SecretData]) -> Result<i32, Error> {
        let layout = self.exists(id)?;
        let _offer = (!secrets.is_empty()).then(|| Offer::new(&layout, secrets)).transpose()?;
        self.start(id).await
    }

    async fn status(&self, id: &ContainerId) -> Result<Status, Error> {
        self.exists(id)?;
        Ok(self.find(id).await?.0.status)
    }

    async fn wait(&self, id: &ContainerId) -> Result<Exit, Error> {
        let layout = self.exists(id)?;
        let waited = match Shim::connect(id, &layout).await {
            Ok(mut shim) => shim.wait().await.map(|report| report.status.phase),
            Err(error) => Err(error),
        };
        self.announce_end(id);
        match waited {
            Ok(Phase::Exited(exit)) => Ok(exit),
            Ok(_) | Err(_) => match saved_exit(&layout) {
                Some(Phase::Exited(exit)) => Ok(exit),
                Some(_) | None => Err(Error::ShimGone { id: id.clone() }),
            },
        }
    }

    fn ended(&self) -> broadcast::Receiver<Ended> {
        self.inner.ended.subscribe()
    }

    async fn attach(&self, id: &ContainerId, config: AttachConfig) -> Result<AttachSession, Error> {
        let layout = self.exists(id)?;
        let kept = self.kept(id)?;
        let shim = Shim::connect(id, &layout).await?;
        attach::attach(&kept.config, layout, shim, config).await
    }

    async fn publish(&self, id: &ContainerId, wanted: &[HostPort]) -> Result<(), Error> {
        let _guard = self.lock_changes(id).await;
        let layout = self.exists(id)?;
        let kept = self.kept(id)?;
        match kept.config.network {
            NetNamespace::Own => {}
            NetNamespace::Host | NetNamespace::Join(_) => {
                return Err(Error::PortsNotOwn { id: id.clone() });
            }
        }
        let published = ports::publish(&mut Shim::connect(id, &layout).await?, wanted).await;
        if matches!(published, Err(Error::PortInUse { .. })) {
            self.inner.port_conflicts.fetch_add(1, Ordering::Relaxed);
        }
        published
    }

    fn port_conflicts(&self) -> u64 {
        self.inner.port_conflicts.load(Ordering::Relaxed)
    }

    async fn stop(&self, id: &ContainerId, grace: Duration) -> Result<Exit, Error> {
        let layout = self.exists(id)?;
        let signal = StoredContainer::load(&layout)?.and_then(|kept| kept.config.spec.stop_signal);
        let signal = signal.unwrap_or(libc::SIGTERM);
        let phase = self.status(id).await?.phase;
        match phase {
            Phase::Exited(exit) => return Ok(exit),
            Phase::Failed { .. } => return Err(Error::ShimGone { id: id.clone() }),
            Phase::Created => return Err(Error::NotRunning { id: id.clone() }),
            Phase::Starting | Phase::Running => {}
        }
        for (signal, patience) in [(signal, grace), (libc::SIGKILL, KILL_DEADLINE)] {
            match self.kill(id, signal).await {
                // It has ended by itself, which `wait` reports.
                Ok(()) | Err(Error::NotRunning { .. } | Error::ShimGone { .. }) => {}
                Err(error) => return Err(error),
            }
            if let Ok(exit) = tokio::time::timeout(patience, self.wait(id)).await {
                self.announce(id, "stop", &[]);
                return exit;
            }
        }
        let reason = format!("still running {} s after SIGKILL", KILL_DEADLINE.as_secs());
        Err(Error::ShimRefused { id: id.clone(), request: "kill", reason })
    }

    async fn kill(&self, id: &ContainerId, signal: i32) -> Result<(), Error> {
        let mut shim = self.shim(id).await?;
        // First, or the end could be announced before its cause.
        if make::running_pid(&self.layout(id)).is_some() {
            self.announce(id, "kill", &[("signal", &signal.to_string())]);
        }
        shim.kill(signal).await?;
        self.thaw_for(id, signal)
    }

    async fn write_etc(&self, id: &ContainerId, file: EtcFile, text: &str) -> Result<(), Error> {
        let path = self.exists(id)?.etc(file.name());
        // In place: the container has this very file mounted and would not see a new one.
        fs::write(&path, text).map_err(Error::io("cannot write", path))
    }

    async fn release(&self, id: &ContainerId) -> Result<(), Error> {
        self.unwatch(id);
        crate::failpoint!("container.release.begun");
        self.shut_down(id).await?;
        // Processes in a shared namespace do not end with the first one.
        if let Some(kept) =
            StoredContainer::load(&self.layout(id))?.filter(|kept| kept.config.spec.pid.is_shared())
        {
            cgroup::kill(&kept.applied.dirs)?;
        }
        crate::failpoint!("container.release.done");
        Ok(())
    }

    async fn remove(&self, id: &ContainerId) -> Result<(), Error> {
        let _guard = self.lock_changes(id).await;
        let layout = self.layout(id);
        let task = StoredContainer::load(&layout)?.filter(|kept| events::is_task(&kept.config));
        self.remove_locked(id).await?;
        if let Some(kept) = task {
            events::publish(&kept.config, "destroy", &[]);
        }
        self.blocking(move |_| make::remove_tree(&layout.staged().state)).await
    }

    async fn logs(&self, id: &ContainerId, query: LogQuery) -> Result<LogStream, Error> {
        let layout = self.exists(id)?;
        let log =
            StoredContainer::load(&layout)?.map(|kept| kept.config.spec.log).unwrap_or_default();
        log_driver::check_readable(&log)?;
        let (me, id) = (self.clone(), id.clone());
        let ended = async move {
            // Whatever the result, nothing more will be written.
            let _ = me.wait(&id).await;
        };
        Ok(logs::stream(layout.log(), query, ended))
    }

    async fn exec(&self, id: &ContainerId, config: ExecConfig) -> Result<ExecSession, Error> {
        let kept = self.kept(id)?;
        let pid = match self.status(id).await?.pid {
            Some(pid) => pid,
            None => return Err(Error::NotRunning { id: id.clone() }),
        };
        if kept.applied.is_frozen() {
            return Err(Error::Paused { name: kept.config.name });
        }
        let program = format!("/proc/self/fd/{}", self.inner.helper.as_raw_fd());
        exec::start(&kept, pid, config, Path::new(&program), &self.inner.helper_args).await
    }

    async fn dns_sockets(&self, id: &ContainerId) -> Result<DnsSockets, Error> {
        self.shim(id).await?.dns().await
    }

    async fn socket_table(&self, pid: i32, protocol: weft_model::spec::Protocol) -> Option<String> {
        let read = move |end| std::fs::read_to_string(format!("/proc/{pid}/net/{protocol}{end}"));
        // A kernel without IPv6 lacks the second file.
        let both = move || Some(read("").ok()? + read("6").unwrap_or_default().as_str());
        tokio::task::spawn_blocking(both).await.ok()?
    }
}

/// Whether an error leaves nothing of ours to remove, or something that belongs to others.
fn needs_no_cleanup(error: &Error) -> bool {
    matches!(
        error,
        Error::Exists { .. }
            | Error::Rootfs { .. }
            | Error::RootfsNotDirectory { .. }
            | Error::RootfsIsOurs { .. }
            | Error::LayerMissing { .. }
            | Error::Device { .. }
            | Error::BadCapability { .. }
            | Error::BindSourceMissing { .. }
    )
}
