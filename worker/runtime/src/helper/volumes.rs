//! Volumes of a container: mounted here if they have a file system of their own, and filled from the
//! image if they are empty.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;

use libcontainer::oci_spec::runtime::Mount as BundleMount;
use nix::fcntl::OFlag;
use nix::mount::{MsFlags, mount as mount_at};
use nix::sched::{CloneFlags, setns};
use nix::unistd::getpid;
use serde_json::json;
use weft_model::stack::FirstOwner;

use super::tmpfs;
use crate::volumes::{self, Locked, Volumes};
use crate::{ContainerId, Error, Mount, mounts, rootfs};

/// Option with the server of a network file system.
const SERVER: &str = "addr=";

/// Prepares the volumes of a container whose files are mounted at `root`, in the caller's own mount
/// namespace. `network` is the namespace from which servers are reached. A container that `has_run` fills
/// only a tmpfs, because it may have emptied the others.
pub(crate) fn provide(
    container: &ContainerId,
    mounts: &[Mount],
    volumes: &Volumes,
    root: &Path,
    network: Option<&Path>,
    has_run: bool,
) -> Result<(), Error> {
    let mut mounted = BTreeSet::new();
    for mount in mounts {
        let Mount::Volume { name, target, nocopy, subpath, .. } = mount else { continue };
        let failed = Error::volume(name);
        let missing = || failed(volumes::Error::NotFound { name: name.clone() });
        let volume = volumes.lock(name).map_err(&failed)?.ok_or_else(missing)?;
        let of_plugin = volume.mounted_for(container.as_str()).map_err(&failed)?;
        if (of_plugin.is_some() || !volume.options().is_empty()) && mounted.insert(name) {
            let done = match of_plugin {
                Some(source) => bind(&source, volume.data()),
                None if volume.is_tmpfs() => mount_tmpfs(&volume),
                None => in_network(network, || mount_device(&volume, None)),
            };
            done.map_err(|source| failed(not_mounted(&volume, source)))?;
        }
        if !subpath.is_empty() {
            continue;
        }
        if !nocopy && (!has_run || volume.is_tmpfs()) {
            fill(&volume, root, Path::new(target)).map_err(&failed)?;
        }
        set_first_owner(volume.data(), mount)
            .map_err(Error::io("cannot set the owner of", volume.data()))?;
    }
    Ok(())
}

/// Returns false for a volume of another stack that a user only reads.
pub(super) fn may_change(mount: &Mount) -> bool {
    !matches!(mount, Mount::Volume { access: crate::Access::ReadOnly, labels, .. } if labels.contains_key(weft_model::team::GRANTED))
}

/// Gives a new directory the owner in the labels of its mount, unless an image has given it one.
pub(super) fn set_first_owner(directory: &Path, mount: &Mount) -> io::Result<()> {
    let Mount::Volume { labels, .. } = mount else { return Ok(()) };
    let Some(FirstOwner { user, group, mode }) =
        FirstOwner::of(labels).filter(|_| may_change(mount))
    else {
        return Ok(());
    };
    let found = fs::metadata(directory)?;
    // The mounts of parts may have created directories.
    let is_directory = |entry: fs::DirEntry| entry.file_type().is_ok_and(|kind| kind.is_dir());
    if found.is_dir() && found.uid() == 0 && fs::read_dir(directory)?.flatten().all(is_directory) {
        chown(directory, Some(user), Some(group))?;
        // An image may have opened the directory to all users.
        fs::set_permissions(directory, Permissions::from_mode(mode | (found.mode() & 0o1022)))?;
    }
    Ok(())
}

/// Lets later containers share the volumes in memory with a container's first process. Until then
/// they share them with this process, which is about to exit.
pub(super) fn hand_over(mounts: &[Mount], volumes: &Volumes, pid: i32) -> Result<(), Error> {
    for mount in mounts {
        let Mount::Volume { name, target, .. } = mount else { continue };
        let failed = Error::volume(name);
        if volumes.get(name).map_err(&failed)?.is_tmpfs()
            && let Some(volume) = volumes.lock(name).map_err(&failed)?
        {
            tmpfs::add_user(&volume, pid, Path::new(target))
                .map_err(|source| failed(not_mounted(&volume, source)))?;
        }
    }
    Ok(())
}

fn not_mounted(volume: &Locked, source: io::Error) -> volumes::Error {
    // Without the options, which may contain a password.
    let device = volume.options().get("device").map_or("", String::as_str);
    let device =
        device.rsplit_once('@').filter(|_| device.contains("//")).map_or(device, |it| it.1);
    let device = device.to_owned();
    volumes::Error::Mount { device, source }
}

pub(super) fn bind(source: &Path, target: &Path) -> io::Result<()> {
    let flags = MsFlags::MS_BIND | MsFlags::MS_REC;
    Ok(mount_at(Some(source), target, None::<&str>, flags, None::<&str>)?)
}

fn mount_tmpfs(volume: &Locked) -> io::Result<()> {
    // A copy has the flags of the other container, which may have it read-only.
    let copy = tmpfs::join(volume)?.then(|| volume.data());
    mount_device(volume, copy)?;
    tmpfs::add_user(volume, getpid().as_raw(), volume.data())
}

fn fill(volume: &Locked, root: &Path, target: &Path) -> Result<(), volumes::Error> {
    let failed = |source| volumes::Error::Fill { path: target.to_owned(), source };
    let root = File::open(root).map_err(failed)?.into();
    match rootfs::open_inside(&root, target, OFlag::O_DIRECTORY) {
        Ok(directory) => {
            volume.fill(Path::new(&format!("/proc/self/fd/{}/.", directory.as_raw_fd())))
        }
        // The image has no such directory.
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENOTDIR)) => Ok(()),
        Err(error) => Err(failed(error)),
    }
}

/// Mounts the file system that the volume's options describe over its directory, or binds `existing`
/// there with the volume's flags.
fn mount_device(volume: &Locked, existing: Option<&Path>) -> io::Result<()> {
    let option = |name: &str| volume.options().get(name).map_or("", String::as_str);
    let options = option("o").split(',').filter(|option| !option.is_empty());
    let mut options: Vec<String> = options.map(resolved).collect::<io::Result<_>>()?;
    options.extend(existing.map(|_| "bind".to_owned()));
    let directory = volume.data();
    let root = directory.parent().unwrap_or(Path::new("/"));
    let mount: BundleMount = serde_json::from_value(json!({
        "destination": Path::new("/").join(directory.file_name().unwrap_or_default()),
        "type": option("type"),
        "source": existing.unwrap_or(Path::new(option("device"))),
        "options": options,
    }))?;
    mounts::make(root, &mount)
}

/// Replaces the name of a server by its address: the kernel resolves no names.
fn resolved(option: &str) -> io::Result<String> {
    let Some(server) = option.strip_prefix(SERVER) else { return Ok(option.to_owned()) };
    if server.parse::<IpAddr>().is_ok() {
        return Ok(option.to_owned());
    }
    let mut found = (server, 0).to_socket_addrs()?;
    let address = found.next().ok_or_else(|| io::Error::other("the server has no address"))?;
    Ok(format!("{SERVER}{}", address.ip()))
}

/// Runs `work` in another network namespace. This process has one thread.
fn in_network<T>(network: Option<&Path>, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let Some(network) = network else { return work() };
    let (own, other) = (File::open("/proc/self/ns/net")?, File::open(network)?);
    setns(&other, CloneFlags::CLONE_NEWNET)?;
    let done = work();
    setns(&own, CloneFlags::CLONE_NEWNET)?;
    done
}
