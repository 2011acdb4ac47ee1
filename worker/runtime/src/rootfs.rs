//! The root file system: an overlay of the image's directories and the container's own layer. It is
//! mounted in the helper's private mount namespace, so it disappears with the container and leaves
//! nothing on the host.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use nix::mount::{MsFlags, mount};
use nix::sys::stat::{Mode, mkdirat};
use nix::sys::statfs::FsType;
use serde::{Deserialize, Serialize};

use super::layout::Layout;
use super::{Error, Image};
use crate::volumes::copy_attributes;

/// Mount points in the image. They are created as plain directories in the container's own layer,
/// so that anything in their place in the image (a symlink, a FIFO) is covered and never followed.
pub(super) const DIRS: [&str; 4] = ["etc", "proc", "sys", "dev"];
/// File system that cannot hold the upper layer of an overlay.
const OVERLAY: FsType = FsType(libc::OVERLAYFS_SUPER_MAGIC);
/// Maximum size of a layer in memory; it also counts towards the container's memory limit.
const MEMORY_LAYER: &str = "size=512m";
pub(super) const FILES: [&str; 3] = ["etc/resolv.conf", "etc/hosts", "etc/hostname"];
/// Empty file by which programs recognise a container.
pub(super) const MARKER: &str = ".dockerenv";
/// Link to the list of mounts, for programs that still read this file.
pub(super) const MTAB: &str = "etc/mtab";

/// Returns the directories of an image, the top one first.
pub(crate) fn image_dirs(
    image: &Image,
    layout: &Layout,
    own: &[PathBuf],
) -> Result<Vec<PathBuf>, Error> {
    match image {
        Image::Rootfs(dir) => Ok(vec![image_dir(dir, own)?]),
        Image::Layers { name, layers, .. } => {
            let dirs: Vec<_> = layers.iter().map(|dir| layout.node_state().join(dir)).collect();
            match dirs.iter().find(|dir| !dir.is_dir()) {
                Some(layer) => {
                    Err(Error::LayerMissing { name: name.clone(), layer: layer.clone() })
                }
                None => Ok(dirs),
            }
        }
    }
}

/// Resolves the image's directory and checks that it is a directory outside of Weft's own.
pub(crate) fn image_dir(dir: &Path, own: &[PathBuf]) -> Result<PathBuf, Error> {
    let failed = |source| Error::Rootfs { dir: dir.to_owned(), source };
    let real = fs::canonicalize(dir).map_err(failed)?;
    if !fs::metadata(&real).map_err(failed)?.is_dir() {
        return Err(Error::RootfsNotDirectory { dir: dir.to_owned() });
    }
    match own.iter().find(|own| real.starts_with(own)) {
        Some(own) => Err(Error::RootfsIsOurs { dir: dir.to_owned(), own: own.clone() }),
        None => Ok(real),
    }
}

/// Returns Weft's own directories as paths in the container.
pub(crate) fn hidden(image: &Path, own: &[PathBuf]) -> Vec<PathBuf> {
    own.iter().filter_map(|own| Some(Path::new("/").join(own.strip_prefix(image).ok()?))).collect()
}

/// Location of the container's writable layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Layer {
    Disk,
    /// A layer in memory, which ends with the container's run. An overlay cannot be the upper layer
    /// of another one, so this is used if the daemon itself runs on an overlay without a volume.
    Memory,
}

impl Layer {
    /// Returns the layer type that the file system of the state directory supports.
    pub(crate) fn on(state: &Path) -> Result<Self, Error> {
        let failed = |errno: nix::Error| Error::io("cannot access", state)(errno.into());
        let kind = nix::sys::statfs::statfs(state).map_err(failed)?.filesystem_type();
        Ok(if kind == OVERLAY { Self::Memory } else { Self::Disk })
    }

    fn base(self, layout: &Layout) -> PathBuf {
        match self {
            Self::Disk => layout.state.clone(),
            Self::Memory => layout.memory(),
        }
    }

    pub(crate) fn upper(self, layout: &Layout) -> PathBuf {
        match self {
            Self::Disk => crate::shared_layer::path(layout).unwrap_or_else(|| layout.upper()),
            Self::Memory => layout.memory().join("upper"),
        }
    }

    fn work(self, layout: &Layout) -> PathBuf {
        self.base(layout).join("work")
    }

    /// Creates the layer once for all runs, if it is on disk.
    pub(crate) fn create_on_disk(self, image: &[PathBuf], layout: &Layout) -> Result<(), Error> {
        match self {
            Self::Disk => self.fill(image, layout),
            Self::Memory => Ok(()),
        }
    }

    /// Creates the mount point of a layer in memory, for each run.
    pub(crate) fn create_mount_point(self, layout: &Layout) -> Result<(), Error> {
        match self {
            Self::Disk => Ok(()),
            Self::Memory => {
                let dir = layout.memory();
                fs::create_dir(&dir).map_err(Error::io("cannot create directory", dir))
            }
        }
    }

    /// Mounts a layer in memory, in the helper's own mount namespace.
    fn mount(self, image: &[PathBuf], layout: &Layout) -> Result<(), Error> {
        match self {
            Self::Disk => Ok(()),
            Self::Memory => {
                let (dir, size) = (layout.memory(), Some(MEMORY_LAYER));
                mount(Some("tmpfs"), &dir, Some("tmpfs"), MsFlags::MS_NODEV, size)
                    .map_err(|errno| Error::io("cannot mount a layer at", dir)(errno.into()))?;
                self.fill(image, layout)
            }
        }
    }

    /// Creates an empty layer with only `DIRS`, `FILES`, `MARKER` and `MTAB`.
    fn fill(self, image: &[PathBuf], layout: &Layout) -> Result<(), Error> {
        let upper = self.upper(layout);
        let dir = |path: PathBuf, mode| {
            let made = DirBuilder::new().mode(0o700).create(&path);
            made.map_err(Error::io("cannot create directory", &path))?;
            set_mode(&path, mode)
        };
        dir(upper.clone(), 0o755)?;
        dir(self.work(layout), 0o700)?;
        for name in DIRS {
            dir(upper.join(name), 0o755)?;
        }
        for (name, mode) in FILES.map(|name| (name, 0o644)).into_iter().chain([(MARKER, 0o755)]) {
            let path = upper.join(name);
            let made = OpenOptions::new().write(true).create_new(true).open(&path);
            made.map_err(Error::io("cannot create file", &path))?;
            set_mode(&path, mode)?;
        }
        let mtab = upper.join(MTAB);
        std::os::unix::fs::symlink("/proc/mounts", &mtab)
            .map_err(Error::io("cannot create link", &mtab))?;
        // An overlay shows the owner and mode of the topmost directory.
        for name in DIRS {
            let Some(covered) = top_directory(image, name) else { continue };
            copy_attributes(&covered, &upper.join(name))
                .map_err(Error::io("cannot copy the owner and mode of", covered))?;
        }
        Ok(())
    }
}

/// Returns the topmost entry of that name in the layers' roots, if it is a directory.
fn top_directory(image: &[PathBuf], name: &str) -> Option<PathBuf> {
    let mut paths = image.iter().map(|layer| layer.join(name));
    let (meta, path) = paths.find_map(|path| Some((fs::symlink_metadata(&path).ok()?, path)))?;
    meta.is_dir().then_some(path)
}

/// Sets the mode of a file, whatever the umask of this process.
pub(crate) fn set_mode(path: &Path, mode: u32) -> Result<(), Error> {
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
        .map_err(Error::io("cannot set the mode of", path))
}

/// Mounts the overlay at `layout.root()`. The calling process must have its own mount namespace.
pub(crate) fn mount_overlay(
    image: &[PathBuf],
    layer: Layer,
    layout: &Layout,
    flags: MsFlags,
    volatile: bool,
) -> Result<(), Error> {
    layer.mount(image, layout)?;
    let (upper, work, root) = (layer.upper(layout), layer.work(layout), layout.root());
    if let Some(top) = image.first() {
        copy_root_attributes(top, &upper)?;
    }
    // The kernel refuses to mount a volatile layer again while this marker exists.
    let _ = fs::remove_dir_all(work.join("work/incompat"));
    let options: &[&str] = if volatile { &["volatile"] } else { &[] };
    weft_image::rootfs::mount_overlay(image, &upper, &work, &root, flags, options)
        .map_err(Error::io("cannot mount the overlay at", root))
}

/// Copies owner and mode of the image's root, which the layer's root hides. Every user may enter
/// it: Docker ignores the mode, so archives of a private temporary directory work there.
fn copy_root_attributes(image: &Path, upper: &Path) -> Result<(), Error> {
    let meta = fs::metadata(image).map_err(Error::io("cannot access", image))?;
    std::os::unix::fs::chown(upper, Some(meta.uid()), Some(meta.gid()))
        .map_err(Error::io("cannot set the owner of", upper))?;
    let added = if meta.mode() & 0o111 == 0o111 { 0 } else { 0o755 };
    set_mode(upper, (meta.mode() & 0o7777) | added)
}

/// Creates `path` in the mounted root, as Docker does for a working directory, without ever leaving
/// the root.
pub(crate) fn make_dirs_inside(root: &Path, path: &Path) -> Result<(), Error> {
    let failed = |source: io::Error| Error::Io {
        what: "cannot create working directory",
        path: path.into(),
        source,
    };
    let mut at: OwnedFd = fs::File::open(root).map_err(failed)?.into();
    let root = at.try_clone().map_err(failed)?;
    let mut walked = PathBuf::new();
    for part in path.components() {
        let Component::Normal(name) = part else { continue };
        walked.push(name);
        at = match enter(&root, &walked) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                make_in(&at, name).map_err(failed)?;
                enter(&root, &walked).map_err(failed)?
            }
            other => other.map_err(failed)?,
        };
    }
    Ok(())
}

fn make_in(at: &OwnedFd, name: &OsStr) -> io::Result<()> {
    match mkdirat(at, name, Mode::from_bits_truncate(0o755)) {
        Ok(()) | Err(nix::errno::Errno::EEXIST) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

fn enter(root: &OwnedFd, path: &Path) -> io::Result<OwnedFd> {
    open_inside(root, path, OFlag::O_DIRECTORY)
}

/// Opens a path as a process inside `root` would, without read or write access.
pub(super) fn open_inside(root: &OwnedFd, path: &Path, flags: OFlag) -> io::Result<OwnedFd> {
    let how = OpenHow::new()
        .flags(OFlag::O_PATH | OFlag::O_CLOEXEC | flags)
        .resolve(ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS);
    Ok(openat2(root, path, how)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_directories_are_hidden_and_rejected_as_image() {
        let own = [PathBuf::from("/var/lib/weft"), PathBuf::from("/run/weft")];
        assert_eq!(hidden(Path::new("/"), &own), own);
        assert_eq!(hidden(Path::new("/var"), &own), [PathBuf::from("/lib/weft")]);
        assert!(hidden(Path::new("/srv"), &own).is_empty());
        let here = tempfile::tempdir().expect("tempdir");
        let real = fs::canonicalize(here.path()).expect("real");
        let inside = real.join("x");
        fs::create_dir(&inside).expect("mkdir");
        assert!(matches!(
            image_dir(&inside, std::slice::from_ref(&real)),
            Err(Error::RootfsIsOurs { .. })
        ));
        assert!(matches!(image_dir(&inside.join("y"), &[]), Err(Error::Rootfs { .. })));
        fs::write(inside.join("f"), "").expect("write");
        assert!(matches!(image_dir(&inside.join("f"), &[]), Err(Error::RootfsNotDirectory { .. })));
    }

    #[test]
    fn directories_are_created_inside_despite_symlinks() {
        let outer = tempfile::tempdir().expect("tempdir");
        let root = outer.path().join("root");
        fs::create_dir(&root).expect("mkdir");
        std::os::unix::fs::symlink("../../../..", root.join("up")).expect("symlink");
        std::os::unix::fs::symlink("/abs", root.join("away")).expect("symlink");
        make_dirs_inside(&root, Path::new("/up/made/deep")).expect("made");
        assert!(root.join("made/deep").is_dir());
        assert!(
            make_dirs_inside(&root, Path::new("/away/x")).is_err(),
            "a dangling link is not followed"
        );
        assert!(!Path::new("/abs").exists());
        make_dirs_inside(&root, Path::new("/")).expect("the root is there");
    }
}
