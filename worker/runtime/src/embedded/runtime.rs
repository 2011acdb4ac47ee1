//! The calls of [`Runtime`] for the built-in runtime.

use std::{
    collections::BTreeSet,
    fs,
    os::{
        fd::{AsFd, AsRawFd},
        unix::ffi::OsStringExt,
    },
    path::Path,
    sync::atomic::Ordering,
    time::Duration,
};

use async_trait::async_trait;
use parking_lot::MutexGuard;
use tokio::sync::broadcast;
use weft_model::secret::SecretData;

use super::{Embedded, copy, events, saved_exit};
use crate::kept_logs::KeptLogs;
use crate::{
    AttachConfig, AttachSession, ContainerConfig, ContainerId, Created, DnsSockets, Ended, Error,
    EtcFile, ExecConfig, ExecSession, Exit, Found, HostPort, LogQuery, LogStream, NetNamespace,
    Phase, Runtime, Status, apparmor, attach, cgroup, exec, log_driver, logs, make, pid, publish,
    rootfs, secrets::Offer, shared_layer, shim::Shim, stored::StoredContainer,
};

/// How long a process may take to exit after SIGKILL.
const KILL_DEADLINE: Duration = Duration::from_secs(10);

/// Returns the flags of the shim's `start` request for the main process's input and output.
fn start_flags(config: &ContainerConfig) -> Vec<u8> {
    let letters =
        [(config.spec.tty, b't'), (config.spec.open_stdin, b'i'), (config.stdin_once, b'o')];
    letters.into_iter().filter_map(|(wanted, letter)| wanted.then_some(letter)).collect()
}

impl Embedded {
    /// Returns whether the container is being stopped, or has ended that way. A restart of the daemon
    /// cancels a stop, and so forgets it.
    pub fn was_asked_to_stop(&self, id: &ContainerId) -> bool {
        self.asked_to_stop().contains(id)
    }

    fn asked_to_stop(&self) -> MutexGuard<'_, BTreeSet<ContainerId>> {
        self.inner.asked_to_stop.lock()
    }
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

    async fn configs(&self) -> Result<Vec<ContainerConfig>, Error> {
        let ids = self.blocking(|inner| make::ids(&inner.run_dir, &inner.state_dir)).await?;
        let layouts: Vec<_> = ids.iter().map(|id| self.layout(id)).collect();
        self.blocking(move |_| {
            let stored = layouts.iter().filter_map(|it| StoredContainer::load(it).transpose());
            stored.map(|kept| Ok(kept?.config)).collect()
        })
        .await
    }

    async fn check_image(&self, dir: &Path) -> Result<(), Error> {
        let dir = dir.to_owned();
        self.blocking(move |inner| rootfs::image_dir(&dir, &inner.protected).map(drop)).await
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
                config.apparmor = apparmor::choose(&config)?;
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
            kept.config.apparmor = apparmor::choose(&kept.config)?;
            make::renew(kept, layout, &inner.cgroups, &inner.protected)
        })
        .await
    }

    async fn start(&self, id: &ContainerId) -> Result<i32, Error> {
        let layout = self.exists(id)?;
        let kept = self.kept(id)?;
        crate::failpoint!("container.start.begun");
        let _volumes = self.inner.volume_locks.share(&kept.config.spec.mounts).await;
        let _layer = self.inner.layer_locks.lock(kept.config.layer_id()).await;
        if let Some(reason) = shared_layer::obstacle(&layout)? {
            return Err(Error::NotStarted {
                id: id.clone(),
                exit_code: crate::EXIT_NOT_STARTED,
                reason,
            });
        }
        copy::take_staged(&layout)?;
        self.asked_to_stop().remove(id);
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
        let published = publish::publish(&mut Shim::connect(id, &layout).await?, wanted).await;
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
        self.asked_to_stop().insert(id.clone());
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
        if pid::running_pid(&self.layout(id)).is_some() {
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
            cgroup::kill(&kept.applied.dirs);
        }
        crate::failpoint!("container.release.done");
        Ok(())
    }

    async fn remove(&self, id: &ContainerId) -> Result<(), Error> {
        let _guard = self.lock_changes(id).await;
        let layout = self.layout(id);
        let task = StoredContainer::load(&layout)?.filter(|kept| events::is_task(&kept.config));
        if let Some(kept) = &task
            && let Err(error) = KeptLogs::new(layout.node_state()).keep(&layout, &kept.config)
        {
            tracing::warn!(%id, %error, "failed to keep the output of a task");
        }
        self.remove_locked(id).await?;
        self.asked_to_stop().remove(id);
        if let Some(kept) = task {
            events::publish(&kept.config, "destroy", &[]);
        }
        self.blocking(move |_| make::remove_tree(&layout.staged().state)).await
    }

    async fn logs(&self, id: &ContainerId, query: LogQuery) -> Result<LogStream, Error> {
        // A container that is being created lacks its configuration, its environment or its shim.
        let _guard = self.lock_changes(id).await;
        let layout = self.exists(id)?;
        let spec = StoredContainer::load(&layout)?.map(|kept| kept.config.spec);
        spec.iter().try_for_each(|spec| log_driver::check_readable(&spec.log))?;
        let details = spec.as_ref().map(log_driver::LogDetails::of).unwrap_or_default();
        Ok(logs::stream(layout.log(), query, details, self.end_of_run(id)))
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
