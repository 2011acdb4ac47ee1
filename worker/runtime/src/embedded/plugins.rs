//! The runtime's part in managed plugins, and in the volumes of plugins.

use std::path::PathBuf;

use super::Embedded;
use crate::{ContainerConfig, ContainerId, Error, Mount, Runtime as _, rootfs::Layer};

impl Embedded {
    /// Prepares a container for a run with this configuration, and ends an earlier run. The writable
    /// layer is kept if the image is the same.
    pub async fn recreate(&self, config: ContainerConfig) -> Result<(), Error> {
        let id = config.id.clone();
        if !self.kept(&id).is_ok_and(|kept| kept.config.image == config.image) {
            self.remove(&id).await?;
            return self.create(config).await.map(drop);
        }
        config.check()?;
        self.unload(&id).await?;
        let mut kept = self.kept(&id)?;
        kept.config = config;
        kept.save(&self.layout(&id))?;
        self.renew(&id).await.map(drop)
    }

    /// Returns the directory with the files that a container has written.
    pub fn writable_layer(&self, id: &ContainerId) -> PathBuf {
        Layer::Disk.upper(&self.layout(id))
    }

    pub fn log_path(&self, id: &ContainerId) -> PathBuf {
        self.layout(id).log()
    }

    pub fn mounts(&self, id: &ContainerId) -> Result<Vec<Mount>, Error> {
        Ok(self.kept(id)?.config.spec.mounts)
    }
}
