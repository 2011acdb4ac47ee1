//! Root file systems of containers: an overlay of the image's layers and a writable directory.

use std::collections::HashSet;
use std::fs::OpenOptions;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::thread;

use nix::libc;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

use crate::digest::Digest;
use crate::store::{Error, Store};

/// Maximum number of layers of an overlay in the kernel.
const MAX_LAYERS: usize = 500;

impl Store {
    /// Returns the directories of an image's layers for [`mount_overlay`], the top one first. They
    /// exist as long as the image.
    pub fn rootfs(&self, id: &Digest) -> Result<Vec<PathBuf>, Error> {
        let image = self.image(id)?;
        let attributes = self.image_dir(id).join("attributes");
        let attributes = attributes.exists().then_some(attributes);
        let layers = image.layers.iter().rev().map(|layer| self.layer_dir(layer).join("files"));
        // Overlayfs refuses a repeated layer. Only the upper one matters, because it covers the
        // lower.
        let mut seen = HashSet::new();
        let layers = attributes.into_iter().chain(layers);
        Ok(layers.filter(|path| seen.insert(path.clone())).collect())
    }
}

/// Mounts an overlay at `target`, in the mount namespace of the calling thread. `layers` starts
/// with the top one; `options` are options of overlayfs such as `metacopy=on`.
///
/// `upper` and `work` must be on the same file system, which must not be an overlay itself. `upper`
/// hides the root directory of the image, so it needs the owner and mode of `layers[0]`.
pub fn mount_overlay(
    layers: &[PathBuf],
    upper: &Path,
    work: &Path,
    target: &Path,
    flags: MsFlags,
    options: &[&str],
) -> io::Result<()> {
    if layers.is_empty() || layers.len() > MAX_LAYERS {
        let message = format!("an image can have 1 to {MAX_LAYERS} layers, not {}", layers.len());
        return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
    }
    let lower = layers.iter().map(|layer| open(layer)).collect::<io::Result<Vec<_>>>()?;
    let (upper, work) = (open(upper)?, open(work)?);
    let target = std::path::absolute(target)?;
    // The kernel cuts off options after one page. The number of a file descriptor is the shortest
    // name of a layer, and needs no quoting.
    let names: Vec<String> = lower.iter().map(|layer| layer.as_raw_fd().to_string()).collect();
    let mut data = format!(
        "lowerdir={},upperdir={},workdir={}",
        names.join(":"),
        upper.as_raw_fd(),
        work.as_raw_fd()
    );
    options.iter().for_each(|option| data.extend([",", option]));
    if crate::user_namespace::is_inside() {
        data.push_str(",userxattr");
    }
    let mount_there = || -> io::Result<()> {
        // From here on, this thread has its own working directory.
        unshare(CloneFlags::CLONE_FS)?;
        std::env::set_current_dir("/proc/self/fd")?;
        Ok(mount(Some("overlay"), &target, Some("overlay"), flags, Some(data.as_str()))?)
    };
    thread::scope(|scope| {
        let done = scope.spawn(mount_there).join();
        done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn open(path: &Path) -> io::Result<OwnedFd> {
    let flags = libc::O_PATH | libc::O_DIRECTORY | libc::O_NOFOLLOW;
    let file = OpenOptions::new().read(true).custom_flags(flags).open(path);
    let file = file.map_err(|e| io::Error::new(e.kind(), format!("{}: {e}", path.display())))?;
    Ok(file.into())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    use super::*;
    use crate::store::testing::{commit, enter_mount_namespace, layer, make_dirs, store};
    use crate::tar::testing::{Entry, archive};

    fn list(dir: &Path) -> Vec<String> {
        let names = fs::read_dir(dir).unwrap();
        let mut names: Vec<String> =
            names.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    /// Returns a lower and an upper layer with all kinds of whiteouts and with implied directories.
    fn layers() -> Vec<Vec<u8>> {
        vec![
            archive(&[
                Entry { owner: (33, 33), ..Entry::dir("data", 0o700) },
                Entry { owner: (34, 34), ..Entry::dir("data/deep", 0o750) },
                Entry::file("data/deep/old", b"old"),
                Entry::file("gone", b""),
                Entry::file("d/gone", b""),
                Entry::file("d/stays", b""),
                Entry::file("opaque/gone", b""),
                Entry::file("replaced/gone", b""),
            ]),
            archive(&[
                Entry::file("data/deep/new", b"new"),
                Entry::file(".wh.gone", b""),
                Entry::file("d/.wh.gone", b""),
                Entry::file("opaque/new", b""),
                Entry::file("opaque/.wh.gone", b""),
                Entry::file("opaque/.wh..wh..opq", b""),
                Entry::file(".wh.replaced", b""),
                Entry::file("replaced/new", b""),
            ]),
        ]
    }

    fn check(root: &Path) {
        assert_eq!(list(root), ["d", "data", "opaque", "replaced"]);
        assert_eq!(list(&root.join("d")), ["stays"]);
        assert_eq!(list(&root.join("opaque")), ["new"]);
        assert_eq!(list(&root.join("replaced")), ["new"]);
        assert_eq!(list(&root.join("data/deep")), ["new", "old"]);
        assert!(!root.join("d/gone").exists());
        for (path, owner, mode) in [("data", 33, 0o700), ("data/deep", 34, 0o750), ("d", 0, 0o755)]
        {
            let meta = fs::metadata(root.join(path)).unwrap();
            assert_eq!((meta.uid(), meta.mode() & 0o7777), (owner, mode), "{path}");
        }
    }

    #[test]
    fn layers_are_merged() {
        enter_mount_namespace();
        let (base, store) = store();
        let id = commit(&store, &layers(), &["a"]);
        let [upper, work, root] = make_dirs(base.path());
        let lower = store.rootfs(&id).unwrap();
        assert_eq!(lower.len(), 3, "one for the attributes of implied directories");
        mount_overlay(&lower, &upper, &work, &root, MsFlags::MS_NODEV, &["metacopy=on"]).unwrap();
        check(&root);
        fs::write(root.join("written"), "").unwrap();
        assert!(upper.join("written").exists());
    }

    #[test]
    fn store_works_on_an_overlay_file_system() {
        enter_mount_namespace();
        let base = tempfile::tempdir().unwrap();
        let [upper, work, outer] = make_dirs(base.path());
        let lower = base.path().join("lower");
        fs::create_dir(&lower).unwrap();
        mount_overlay(&[lower], &upper, &work, &outer, MsFlags::empty(), &[]).unwrap();
        let store = Store::open(&outer.join("store")).unwrap();
        let id = commit(&store, &layers(), &["a"]);
        let beside = tempfile::tempdir().unwrap();
        let [upper, work, root] = make_dirs(beside.path());
        mount_overlay(&store.rootfs(&id).unwrap(), &upper, &work, &root, MsFlags::empty(), &[])
            .unwrap();
        check(&root);
    }

    #[test]
    fn two_hundred_layers_with_long_paths_are_mounted() {
        enter_mount_namespace();
        let base = tempfile::tempdir().unwrap();
        let layers: Vec<PathBuf> = (0..200)
            .map(|number| {
                let dir = base.path().join(format!("a-layer-with-a-long-name-{number}"));
                fs::create_dir(&dir).unwrap();
                fs::write(dir.join(number.to_string()), "").unwrap();
                fs::write(dir.join("top"), number.to_string()).unwrap();
                dir
            })
            .collect();
        let [upper, work, root] = make_dirs(base.path());
        mount_overlay(&layers, &upper, &work, &root, MsFlags::empty(), &[]).unwrap();
        assert_eq!(list(&root).len(), 201);
        assert_eq!(fs::read_to_string(root.join("top")).unwrap(), "0");
        let error = mount_overlay(&[], &upper, &work, &root, MsFlags::empty(), &[]).unwrap_err();
        assert!(error.to_string().contains("1 to 500 layers"));
    }

    #[test]
    fn repeated_layer_is_mounted_once() {
        let (_dir, store) = store();
        let lower = store.rootfs(&commit(&store, &["a", "b", "a"].map(layer), &[])).unwrap();
        assert_eq!(lower.len(), 2);
        assert!(lower[0].to_str().unwrap().contains(&Digest::of(&layer("a")).hex()));
        let empty = store.rootfs(&commit(&store, &[], &[])).unwrap();
        assert_eq!(empty.len(), 1, "an image without layers gets an empty one");
    }
}
