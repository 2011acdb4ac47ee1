//! Views of a container's root file system and of its image, without the mounts on top of them.
//!
//! A short-lived thread opens each view in another mount namespace. The view then lasts as long as
//! its file descriptor, and is never visible on the host.

use std::fs::{self, File};
use std::os::fd::{FromRawFd as _, RawFd};
use std::path::{Path, PathBuf};
use std::{io, thread};

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use weft_image::{changes::Trees, rootfs::mount_overlay};

use super::Embedded;
use crate::container::rootfs::{self, DIRS, FILES, Layer};
use crate::container::{ContainerId, Error, Image, make};

/// A directory that every host has and that contains no layers, to mount on.
const SCRATCH: &str = "/sys";

impl Embedded {
    /// Opens the files of a container, which need not have been started, and those of its image.
    ///
    /// # Errors
    /// If the image is missing or cannot be mounted.
    pub async fn trees(&self, id: &ContainerId, image: Image) -> Result<Trees, Error> {
        let layout = self.layout(id);
        self.blocking(move |inner| {
            let image = rootfs::image_dirs(&image, &layout, &inner.protected)?;
            let own = [&layout.staged(), &layout].map(|layout| Layer::Disk.upper(layout));
            let own = own.into_iter().find(|upper| upper.exists());
            let running = make::running_pid(&layout).map(|pid| on_own_thread(|| root_of(pid)));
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
                mount_points: [&DIRS[..], &FILES].concat(),
            })
        })
        .await
    }
}

fn on_own_thread(open: impl FnOnce() -> io::Result<File> + Send) -> io::Result<File> {
    let opened = thread::scope(|scope| scope.spawn(open).join());
    opened.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Opens a copy of the root mount of a process. This also reaches a layer in memory.
fn root_of(pid: i32) -> io::Result<File> {
    unshare(CloneFlags::CLONE_FS)?;
    setns(File::open(format!("/proc/{pid}/ns/mnt"))?, CloneFlags::CLONE_NEWNS)?;
    let flags = libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC;
    // SAFETY: the path ends with NUL; the other arguments are plain values.
    let fd = unsafe { libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, c"/".as_ptr(), flags) };
    let fd = Errno::result(fd)? as RawFd;
    // SAFETY: the descriptor is new, and has no other owner.
    Ok(unsafe { File::from_raw_fd(fd) })
}

/// Opens a read-only overlay of directories, the top one first.
fn overlay(layers: &[PathBuf]) -> io::Result<File> {
    let none = None::<&str>;
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none)?;
    mount(Some("tmpfs"), SCRATCH, Some("tmpfs"), MsFlags::empty(), none)?;
    let dirs = ["upper", "work", "root"].map(|name| Path::new(SCRATCH).join(name));
    dirs.iter().try_for_each(fs::create_dir)?;
    let [upper, work, root] = &dirs;
    mount_overlay(layers, upper, work, root, MsFlags::MS_RDONLY | MsFlags::MS_NODEV, &[])?;
    File::open(root)
}
