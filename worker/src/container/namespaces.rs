//! Namespaces of a container: its own, the host's, or those of another container.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::path::Path;

use nix::NixPath;
use nix::errno::Errno;
use nix::sched::{CloneFlags, setns};
use serde_json::{Value, json};
use weft_model::ContainerId;
use weft_model::spec::{ContainerSpec, Invalid, Namespace};

use super::layout::Layout;
use super::{Error, make};

/// Returns the namespaces of a bundle. The network namespace is that of the shim.
pub(super) fn entries(spec: &ContainerSpec, layout: &Layout) -> Result<Value, Error> {
    let mut all = Vec::from(["mount", "uts", "cgroup"].map(|kind| json!({ "type": kind })));
    for (kind, namespace) in [("pid", spec.pid), ("ipc", spec.ipc)] {
        match namespace {
            Namespace::Own | Namespace::None => all.push(json!({ "type": kind })),
            Namespace::Host => {}
            Namespace::Container(id) => {
                let path = format!("/proc/{}/ns/{kind}", owner(kind, id, layout)?);
                all.push(json!({ "type": kind, "path": path }));
            }
        }
    }
    Ok(all.into())
}

fn owner(kind: &str, id: ContainerId, layout: &Layout) -> Result<i32, Invalid> {
    make::running_pid(&layout.sibling(&id.to_string())).ok_or_else(|| {
        let value = format!("container:{}", id.short());
        Invalid::new(&format!("--{kind}"), value, "that container is not running")
    })
}

/// Mounts /dev/shm of the owner of the IPC namespace at `layout.shm()`. The calling process must have
/// one thread and its own mount namespace.
pub(super) fn share_shm(spec: &ContainerSpec, layout: &Layout) -> Result<(), Error> {
    let Namespace::Container(id) = spec.ipc else { return Ok(()) };
    let pid = owner("ipc", id, layout)?;
    clone_shm(pid)
        .and_then(|tree| attach(&tree, &layout.shm()))
        .map_err(Error::os("cannot share /dev/shm of the other container"))
}

/// The kernel clones only mounts of the caller's own namespace.
fn clone_shm(pid: i32) -> io::Result<OwnedFd> {
    let own = File::open("/proc/self/ns/mnt")?;
    setns(File::open(format!("/proc/{pid}/ns/mnt"))?, CloneFlags::CLONE_NEWNS)?;
    let flags = libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC;
    // SAFETY: the path outlives the call, and a successful result is a new descriptor.
    let tree = unsafe {
        let fd = libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, c"/dev/shm".as_ptr(), flags);
        OwnedFd::from_raw_fd(Errno::result(fd)? as RawFd)
    };
    setns(own, CloneFlags::CLONE_NEWNS)?;
    Ok(tree)
}

fn attach(tree: &OwnedFd, target: &Path) -> io::Result<()> {
    fs::create_dir_all(target)?;
    let (fd, flags) = (tree.as_raw_fd(), libc::MOVE_MOUNT_F_EMPTY_PATH);
    // SAFETY: both paths outlive the call.
    let done = target.with_nix_path(|to| unsafe {
        libc::syscall(libc::SYS_move_mount, fd, c"".as_ptr(), libc::AT_FDCWD, to.as_ptr(), flags)
    })?;
    Ok(Errno::result(done).map(drop)?)
}
