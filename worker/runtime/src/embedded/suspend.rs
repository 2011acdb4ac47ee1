//! Interruptions of containers that Weft itself needs to read or replace their files. Unlike those
//! that a user asks for, none of them outlasts the daemon.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

use super::Embedded;
use crate::{Applied, ContainerId, Error, Mount, Runtime, layout::Layout, pid};

/// One lock for each volume, which starting containers share.
#[derive(Default)]
pub(super) struct VolumeLocks(Mutex<BTreeMap<String, Arc<RwLock<()>>>>);

impl VolumeLocks {
    pub(super) async fn share(&self, mounts: &[Mount]) -> Vec<OwnedRwLockReadGuard<()>> {
        // In one order and once each, or two starts and two holds could wait for each other.
        let mut names = BTreeSet::new();
        for mount in mounts {
            if let Mount::Volume { name, .. } = mount {
                names.insert(name);
            }
        }
        let mut guards = Vec::new();
        for name in names {
            guards.push(self.of(name).read_owned().await);
        }
        guards
    }

    fn of(&self, name: &str) -> Arc<RwLock<()>> {
        let mut all = self.0.lock();
        all.retain(|_, lock| Arc::strong_count(lock) > 1);
        Arc::clone(all.entry(name.to_owned()).or_default())
    }
}

/// Keeps a container frozen until it is dropped.
pub struct Suspended {
    runtime: Embedded,
    id: ContainerId,
    _turn: OwnedMutexGuard<()>,
}

impl Suspended {
    /// Returns whether the container runs again: `unpause` and `stop` do not wait for the drop.
    pub fn was_woken(&self) -> bool {
        self.runtime.kept_running(&self.id).is_ok_and(|kept| !kept.applied.is_frozen())
    }
}

impl Drop for Suspended {
    fn drop(&mut self) {
        self.runtime.resume(&self.id);
    }
}

impl Embedded {
    /// Waits for the containers that are starting with a volume, and makes further ones wait while
    /// the guard lives.
    pub async fn hold_starts(&self, volume: &str) -> OwnedRwLockWriteGuard<()> {
        self.inner.volume_locks.of(volume).write_owned().await
    }

    /// Freezes a container, unless it has ended or the user has paused it. Not cancel-safe. Whoever
    /// suspends several does so in the order of their IDs.
    pub async fn suspend(&self, id: &ContainerId) -> Result<Suspended, Error> {
        let turn = self.inner.suspend_locks.lock(id).await;
        let suspended = Suspended { runtime: self.clone(), id: id.clone(), _turn: turn };
        let _guard = self.lock_changes(id).await;
        let applied = match self.kept_running(id) {
            Ok(kept) if !kept.applied.is_frozen() => kept.applied,
            Ok(_) | Err(Error::NotRunning { .. }) => return Ok(suspended),
            Err(error) => return Err(error),
        };
        let mark = self.layout(id).suspended();
        File::create(&mark).map_err(Error::io("cannot create", &mark))?;
        self.blocking(move |_| {
            applied.freeze(true).map_err(Error::os("cannot freeze the container"))
        })
        .await?;
        self.announce(id, "pause", &[]);
        crate::failpoint!("container.suspended");
        Ok(suspended)
    }

    /// Thaws a container that this daemon or an earlier one has suspended.
    pub(super) fn resume(&self, id: &ContainerId) {
        let layout = self.layout(id);
        if !layout.suspended().exists() {
            return;
        }
        match self.kept(id).and_then(|kept| thaw(&kept.applied, &layout)) {
            Ok(()) => self.announce(id, "unpause", &[]),
            Err(_) if pid::running_pid(&layout).is_none() => {
                drop(fs::remove_file(layout.suspended()))
            }
            Err(error) => tracing::warn!(container = %id, %error, "failed to resume the container"),
        }
    }

    /// Returns whether a container has been frozen at any time after `since`.
    pub fn was_paused_since(&self, id: &ContainerId, since: SystemTime) -> bool {
        let thawed = || fs::metadata(self.layout(id).thawed())?.modified();
        self.kept(id).is_ok_and(|kept| kept.applied.is_frozen())
            || thawed().is_ok_and(|time| (since..=SystemTime::now()).contains(&time))
    }

    /// Stops the container of a task so that [`Self::was_interrupted`] holds, also after a crash.
    pub async fn interrupt(&self, id: &ContainerId) -> Result<(), Error> {
        let mark = self.layout(id).interrupted();
        File::create(&mark).map_err(Error::io("cannot create", &mark))?;
        self.stop(id, self.kept(id)?.config.spec.stop_grace).await.map(drop)
    }

    pub fn was_interrupted(&self, id: &ContainerId) -> bool {
        self.layout(id).interrupted().exists()
    }
}

pub(super) fn thaw(applied: &Applied, layout: &Layout) -> Result<(), Error> {
    // Without the time, one health check may count as failed.
    let _ = File::create(layout.thawed()).and_then(|file| file.set_modified(SystemTime::now()));
    applied.freeze(false).map_err(Error::os("cannot thaw the container"))?;
    // It is missing after a pause of the user.
    let _ = fs::remove_file(layout.suspended());
    Ok(())
}
