//! Volumes of a container that has not been started.

use super::{Embedded, trees::mount_read_only};
use crate::{
    ContainerConfig, Error, Mount, helper::volumes::provide, make, namespaces::on_own_thread,
    rootfs, volumes::Volumes,
};

impl Embedded {
    /// Creates the volumes of a container, and fills the empty ones from its image, as its start
    /// would.
    pub async fn provide_volumes(&self, config: ContainerConfig) -> Result<(), Error> {
        let layout = self.layout(&config.id);
        self.blocking(move |inner| {
            make::create_volumes(&config, &layout)?;
            let volumes = Volumes::new(layout.node_state());
            let mut mounts = config.spec.mounts;
            mounts.retain(|mount| {
                matches!(mount, Mount::Volume { name, nocopy: false, .. }
                    if volumes.get(name).is_ok_and(|volume| !volume.is_tmpfs() && volume.driver.is_empty()))
            });
            if mounts.is_empty() {
                return Ok(());
            }
            let image = rootfs::image_dirs(&config.image, &layout, &inner.protected)?;
            on_own_thread(|| {
                let root =
                    mount_read_only(&image).map_err(Error::os("cannot open the image's files"))?;
                provide(&config.id, &mounts, &volumes, &root, None, false)
            })
        })
        .await
    }
}
