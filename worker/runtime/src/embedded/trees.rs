//! Views of a container's root file system and of its image, without the mounts on top of them.
//!
//! A short-lived thread opens each view in another mount namespace. The view then lasts as long as
//! its file descriptor, and is never visible on the host.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use weft_image::{changes::Trees, rootfs::mount_overlay};

use super::Embedded;
use crate::namespaces::{clone_mount, on_own_thread};
use crate::rootfs::{self, DIRS, FILES, Layer, MARKER, MTAB};
use crate::{ContainerId, Error, Image, pid};

/// A directory that every host has and that contains no layers, to mount on.
const SCRATCH: &str = "/sys";

impl Embedded {
    /// Opens the files of a container, which need not have been started, and those of its image.
    pub async fn trees(&self, id: &ContainerId, image: Image) -> Result<Trees, Error> {
        let layout = self.layout(id);
        self.blocking(move |inner| {
            let home =
                [layout.state.clone(), layout.staged().state].into_iter().find(|dir| dir.exists());
            let image = rootfs::image_dirs(&image, &layout, &inner.protected)?;
            let own = [&layout.staged(), &layout].map(|layout| Layer::Disk.upper(layout));
            let own = own.into_iter().find(|upper| upper.exists());
            // This also reaches a layer in memory.
            let running = pid::running_pid(&layout).map(|pid| clone_mount(pid, Path::new("/")));
            // The container may have ended meanwhile.
            let ended = |error: &io::Error| {
                matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ESRCH))
            };
            let container = running
                .filter(|root| !root.as_ref().is_err_and(ended))
                .unwrap_or_else(|| on_own_thread(|| overlay(&[own.as_slice(), &image].concat())));
            let image = on_own_thread(|| overlay(&image));
            Ok(Trees {
                container: container.map_err(Error::os("cannot open the container's files"))?,
                image: Some(image.map_err(Error::os("cannot open the image's files"))?),
                mount_points: [&DIRS[..], &FILES, &[MARKER, MTAB]].concat(),
                home,
            })
        })
        .await
    }
}

fn overlay(layers: &[PathBuf]) -> io::Result<File> {
    File::open(mount_read_only(layers)?)
}

/// Moves this thread to a new mount namespace, and mounts an overlay of directories there, the top
/// one first. Returns the mount point.
pub(super) fn mount_read_only(layers: &[PathBuf]) -> io::Result<PathBuf> {
    let none = None::<&str>;
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none)?;
    mount(Some("tmpfs"), SCRATCH, Some("tmpfs"), MsFlags::empty(), none)?;
    let dirs = ["upper", "work", "root"].map(|name| Path::new(SCRATCH).join(name));
    dirs.iter().try_for_each(fs::create_dir)?;
    let [upper, work, root] = &dirs;
    mount_overlay(layers, upper, work, root, MsFlags::MS_RDONLY | MsFlags::MS_NODEV, &[])?;
    Ok(root.clone())
}
