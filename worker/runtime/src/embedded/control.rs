//! Pausing and changing of containers.

use std::collections::BTreeSet;

use weft_model::spec::ContainerSpec;

use super::{Embedded, suspend::thaw};
use crate::cgroup::{self, Parents};
use crate::{ContainerId, Error, layout::Layout, pid, shim::Shim, stored::StoredContainer};

impl Embedded {
    /// Freezes or thaws all processes of a container.
    ///
    /// # Errors
    /// `NotRunning`, and `Paused` or `NotPaused` if there is nothing to do.
    pub async fn set_paused(&self, id: &ContainerId, paused: bool) -> Result<(), Error> {
        let _guard = self.lock_changes(id).await;
        let StoredContainer { config, applied, .. } = self.kept_running(id)?;
        if applied.is_frozen() == paused {
            let name = config.name;
            return Err(if paused { Error::Paused { name } } else { Error::NotPaused { name } });
        }
        let layout = self.layout(id);
        self.blocking(move |_| match paused {
            true => std::fs::write(layout.was_paused(), "")
                .and_then(|()| applied.freeze(true))
                .map_err(Error::os("cannot freeze the container")),
            false => thaw(&applied, &layout),
        })
        .await?;
        self.announce(id, if paused { "pause" } else { "unpause" }, &[]);
        Ok(())
    }

    /// Returns whether a user keeps a container paused. It is cheap for one that never was.
    pub fn is_paused(&self, id: &ContainerId) -> bool {
        self.layout(id).was_paused().exists()
            && self.kept_running(id).is_ok_and(|kept| kept.applied.is_frozen())
    }

    /// Returns the root directory of a running container with its mounts, as a path of the host.
    pub fn running_root(&self, id: &ContainerId) -> Option<std::path::PathBuf> {
        pid::running_pid(&self.layout(id)).map(|pid| format!("/proc/{pid}/root").into())
    }

    /// Lets a paused container act on a signal that ends it.
    pub(super) fn thaw_for(&self, id: &ContainerId, signal: i32) -> Result<(), Error> {
        let Ok(StoredContainer { config, applied, .. }) = self.kept(id) else { return Ok(()) };
        let ends =
            signal == libc::SIGKILL || signal == config.spec.stop_signal.unwrap_or(libc::SIGTERM);
        if ends {
            applied.thaw_children();
        }
        if ends && applied.is_frozen() {
            thaw(&applied, &self.layout(id))?;
        }
        Ok(())
    }

    /// Ends a container and its shim, if they run.
    pub(super) async fn shut_down(&self, id: &ContainerId) -> Result<(), Error> {
        if let Ok(mut shim) = Shim::connect(id, &self.layout(id)).await {
            self.thaw_for(id, libc::SIGKILL)?;
            shim.shutdown().await?;
        }
        self.announce_end(id);
        Ok(())
    }

    /// Gives a container this name and the limits of `spec`. Does nothing if it was never started.
    ///
    /// # Errors
    /// `NotUpdated` if the kernel refuses a limit; all limits then stay as they were.
    pub async fn update(
        &self,
        id: &ContainerId,
        name: &str,
        spec: &ContainerSpec,
    ) -> Result<(), Error> {
        cgroup::check_cpus(&spec.cgroup.cpuset_cpus)?;
        let _guard = self.lock_changes(id).await;
        let (layout, name, spec) = (self.layout(id), name.to_owned(), spec.clone());
        self.blocking(move |inner| {
            let Some(mut kept) = StoredContainer::load(&layout)? else { return Ok(()) };
            let changed =
                (spec.limits, &spec.cgroup) != (kept.config.spec.limits, &kept.config.spec.cgroup);
            if changed && pid::running_pid(&layout).is_some() {
                change_limits(&mut kept, &spec, &layout, &inner.cgroups)?;
            }
            kept.config.name = name;
            (kept.config.spec.limits, kept.config.spec.cgroup) = (spec.limits, spec.cgroup);
            kept.save(&layout)
        })
        .await
    }

    /// Returns the host's IDs of a container's processes.
    pub fn processes(&self, id: &ContainerId) -> Result<BTreeSet<i32>, Error> {
        Ok(self.kept_running(id)?.applied.processes())
    }

    pub(super) fn kept_running(&self, id: &ContainerId) -> Result<StoredContainer, Error> {
        pid::running_pid(&self.layout(id)).ok_or_else(|| Error::NotRunning { id: id.clone() })?;
        self.kept(id)
    }
}

fn change_limits(
    kept: &mut StoredContainer,
    new: &ContainerSpec,
    layout: &Layout,
    parents: &Parents,
) -> Result<(), Error> {
    if !new.cgroup.cpuset_cpus.is_empty() {
        parents
            .add_cpuset(&kept.config.id, &mut kept.applied)
            .map_err(Error::os("cannot create a CPU set"))?;
        kept.save(layout)?;
    }
    let old = &kept.config.spec;
    let failed = parents.change_limits(&kept.applied, old, new);
    if failed.is_empty() {
        return Ok(());
    }
    parents.change_limits(&kept.applied, new, old);
    Err(Error::NotUpdated { reason: failed.join("; ") })
}
