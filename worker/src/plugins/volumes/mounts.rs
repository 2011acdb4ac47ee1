//! Mounts at volume drivers. Each has an ID of its own, which is saved before the plugin learns of
//! it and removed after the plugin has replied to Unmount, so a crash or reboot loses none.

use std::{collections::BTreeSet, fs, path::Path, time::Duration};

use futures::future::join_all;
use tokio::{sync::OwnedMutexGuard, task::JoinHandle, time::timeout};
use weft_model::spec::{Mount, escape};
use weft_proto::file;
use weft_worker_runtime::ContainerId;
use weft_worker_runtime::volumes::{PluginMount, failed, random_name};

use super::{
    Error, VolumeDrivers,
    lookup::{Reply, Request},
};
use crate::plugins::{self, Plugin};

/// How long the end of a container waits for Unmount, which then goes on alone.
const RELEASE_PATIENCE: Duration = Duration::from_secs(5);
const RETRY_EVERY: Duration = Duration::from_secs(2);

/// Mounts for the access to a container that does not run. They end when this is dropped.
pub struct Borrowed {
    /// Stands for the container, which may start meanwhile.
    id: ContainerId,
    drivers: VolumeDrivers,
}

impl AsRef<ContainerId> for Borrowed {
    fn as_ref(&self) -> &ContainerId {
        &self.id
    }
}

impl Drop for Borrowed {
    fn drop(&mut self) {
        // Without a runtime the daemon is ending, and the next one unmounts.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let (id, drivers) = (self.id.clone(), self.drivers.clone());
            runtime.spawn(async move { drivers.release(id.as_str()).await });
        }
    }
}

impl VolumeDrivers {
    /// Mounts the volumes of plugins among these mounts.
    pub async fn borrow_all(&self, mounts: &[Mount]) -> Result<Borrowed, Error> {
        let id = ContainerId::new(random_name()).expect("64 hex digits are an ID");
        let borrowed = Borrowed { id, drivers: self.clone() };
        self.mount_all(borrowed.id.as_str(), mounts).await?;
        Ok(borrowed)
    }

    /// Returns the containers that have a mount of a volume.
    fn containers(&self, name: &str) -> Vec<String> {
        let entries = fs::read_dir(self.0.volumes.mounts_of(name)).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        names.filter(|name| !name.ends_with(file::UNFINISHED)).collect()
    }

    pub(super) fn adopt_mounts(&self, running: &BTreeSet<&str>) {
        for volume in self.0.volumes.of_plugins() {
            for container in self.containers(&volume.name) {
                match running.contains(container.as_str()) {
                    true => self.0.active.lock().insert((container, volume.name.clone())),
                    false => self.0.due.lock().insert(volume.name.clone()),
                };
            }
        }
    }

    /// Has the plugins mount their volumes for a container. Cancel-safe. Whatever the result, the
    /// caller must [`release`](Self::release) the container.
    pub async fn mount_all(&self, container: &str, mounts: &[Mount]) -> Result<(), Error> {
        let mut seen = BTreeSet::new();
        for mount in mounts {
            if let Mount::Volume { name, .. } = mount
                && seen.insert(name)
                && let Some(volume) = self.known(name)?.filter(|it| !it.driver.is_empty())
            {
                self.mount(container, name, &volume.driver).await?;
            }
        }
        Ok(())
    }

    async fn mount(&self, container: &str, name: &str, driver: &str) -> Result<(), Error> {
        let (plugin, file) =
            (self.plugin(driver).await?, self.0.volumes.mounts_of(name).join(container));
        let pair = (container.to_owned(), name.to_owned());
        self.0.active.lock().remove(&pair);
        // First, because many plugins only count mounts, and take a late Unmount for the new one.
        let calling = joined(self.spawn_unmount(name, self.lock(name).await), &file).await?;
        self.0.active.lock().insert(pair);
        let (name, path) = (name.to_owned(), file.clone());
        // A task of its own, so that Unmount cannot overtake the call.
        let mount = weft_proto::task::spawn(async move {
            let _calling = calling;
            mount_at(&plugin, &name, &path).await
        });
        joined(mount, &file).await
    }

    /// Unmounts the volumes of a container that has ended. Those whose plugin does not reply are
    /// unmounted later.
    pub async fn release(&self, container: &str) {
        let mut names = Vec::new();
        self.0.active.lock().retain(|(user, name)| {
            names.extend((user == container).then(|| name.clone()));
            user != container
        });
        if names.is_empty() {
            return;
        }
        self.0.due.lock().extend(names.iter().cloned());
        let mut tasks = Vec::new();
        for name in names {
            let me = self.clone();
            tasks.push(weft_proto::task::spawn(async move {
                let _calling = me.lock(&name).await;
                if let Err(error) = me.unmount_ended(&name).await {
                    tracing::warn!(volume = name, %error, "failed to unmount the volume, retrying");
                }
            }));
        }
        // After the time limit, the tasks go on alone.
        let _ = timeout(RELEASE_PATIENCE, join_all(tasks)).await;
    }

    /// Repeats the Unmount calls that plugins have missed.
    pub async fn run(self) {
        loop {
            let due = self.0.due.lock().clone();
            for name in due {
                if let Ok(calling) = self.lock_of(&name).try_lock_owned() {
                    // The volume stays due after a failure.
                    drop(self.spawn_unmount(&name, calling));
                }
            }
            tokio::time::sleep(RETRY_EVERY).await;
        }
    }

    fn spawn_unmount(
        &self,
        name: &str,
        calling: OwnedMutexGuard<()>,
    ) -> JoinHandle<Result<OwnedMutexGuard<()>, Error>> {
        let (me, name) = (self.clone(), name.to_owned());
        weft_proto::task::spawn(async move { me.unmount_ended(&name).await.map(|()| calling) })
    }

    /// Ends the mounts of a volume that no container uses. The caller holds the volume's lock.
    pub(super) async fn unmount_ended(&self, name: &str) -> Result<(), Error> {
        self.0.due.lock().remove(name);
        for container in self.containers(name) {
            if self.0.active.lock().contains(&(container.clone(), name.to_owned())) {
                continue;
            }
            if let Err(error) =
                self.unmount(name, &self.0.volumes.mounts_of(name).join(container)).await
            {
                self.0.due.lock().insert(name.to_owned());
                return Err(error);
            }
        }
        Ok(())
    }

    async fn unmount(&self, name: &str, file: &Path) -> Result<(), Error> {
        // A damaged record has no ID that could be sent.
        if let Ok(record) = PluginMount::load(file) {
            let plugin = self.plugin(&self.0.volumes.get(name)?.driver).await?;
            match plugin.call("Unmount", &Request::Mount { name, id: &record.id }).await {
                Err(
                    error @ (plugins::Error::Refused { .. } | plugins::Error::Unimplemented { .. }),
                ) => {
                    tracing::warn!(volume = name, %error, "the plugin has refused to unmount the volume");
                }
                reply => drop(reply?),
            }
        }
        Ok(PluginMount::remove(file)?)
    }
}

async fn joined<T>(task: JoinHandle<Result<T, Error>>, file: &Path) -> Result<T, Error> {
    task.await.map_err(|error| failed("write", file)(error.into()))?
}

async fn mount_at(plugin: &Plugin, name: &str, file: &Path) -> Result<(), Error> {
    let mut record = PluginMount { id: random_name(), path: None };
    record.save(file)?;
    let reply = match plugin.call("Mount", &Request::Mount { name, id: &record.id }).await {
        Ok(reply) => plugin.parse::<Reply>(reply)?,
        Err(error) => {
            if !matches!(error, plugins::Error::NoReply { .. }) {
                PluginMount::remove(file)?;
            }
            return Err(error.into());
        }
    };
    record.path = plugin.on_host(Path::new(&reply.mountpoint));
    // On another thread, because the plugin may also serve the file system.
    let path = record.path.clone();
    let is_there =
        weft_proto::task::spawn_blocking(|| path.is_some_and(|path| path.is_dir())).await;
    if !is_there.unwrap_or(false) {
        let path = escape(&reply.mountpoint, 200);
        return Err(plugin.error(format!("Mount: the host has no directory {path}")).into());
    }
    Ok(record.save(file)?)
}
