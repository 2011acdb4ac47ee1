//! Namespaces of a container: its own, the host's, or those of another container.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, RawFd};
use std::path::Path;
use std::thread;

use libcontainer::oci_spec::runtime::{LinuxNamespace, LinuxNamespaceType as Type};
use nix::NixPath;
use nix::errno::Errno;
use nix::sched::{CloneFlags, setns, unshare};
use weft_model::ContainerId;
use weft_model::spec::{ContainerSpec, Field, Invalid, Namespace};

use super::Error;
use super::{layout::Layout, pid};

/// Returns the namespaces of a bundle. The network namespace is that of the shim.
pub(super) fn entries(spec: &ContainerSpec, layout: &Layout) -> Result<Vec<LinuxNamespace>, Error> {
    let entry = |typ, path| LinuxNamespace::default().set_typ(typ).set_path(path).clone();
    let mut all = Vec::from([Type::Mount, Type::Uts, Type::Cgroup].map(|typ| entry(typ, None)));
    for (typ, field, namespace) in
        [(Type::Pid, Field::Pid, spec.pid), (Type::Ipc, Field::Ipc, spec.ipc)]
    {
        match namespace {
            Namespace::Own | Namespace::None => all.push(entry(typ, None)),
            Namespace::Host => {}
            Namespace::Container(id) => {
                let path = format!("/proc/{}/ns/{typ}", owner(field, id, layout)?);
                all.push(entry(typ, Some(path.into())));
            }
        }
    }
    Ok(all)
}

fn owner(field: Field, id: ContainerId, layout: &Layout) -> Result<i32, Invalid> {
    pid::running_pid(&layout.sibling(&id.to_string())).ok_or_else(|| {
        let value = format!("container:{}", id.short());
        Invalid::new(field, value, "that container is not running")
    })
}

/// Mounts /dev/shm of the owner of the IPC namespace at `layout.shm()`. The calling process must have
/// its own mount namespace.
pub(super) fn share_shm(spec: &ContainerSpec, layout: &Layout) -> Result<(), Error> {
    let Namespace::Container(id) = spec.ipc else { return Ok(()) };
    let pid = owner(Field::Ipc, id, layout)?;
    clone_mount(pid, Path::new("/dev/shm"))
        .and_then(|tree| attach(&tree, &layout.shm()))
        .map_err(Error::os("cannot share /dev/shm of the other container"))
}

/// Runs work that changes the namespaces of its thread.
pub(super) fn on_own_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let done = thread::scope(|scope| scope.spawn(work).join());
    done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Opens a copy of the mount at `path` in the mount namespace of a process.
pub(super) fn clone_mount(pid: i32, path: &Path) -> io::Result<File> {
    // The kernel clones only mounts of the caller's own namespace.
    on_own_thread(|| {
        unshare(CloneFlags::CLONE_FS)?;
        setns(File::open(format!("/proc/{pid}/ns/mnt"))?, CloneFlags::CLONE_NEWNS)?;
        open_tree(path, 0)
    })
}

/// Copies a mount of the caller's namespace, with further flags of open_tree(2).
pub(super) fn open_tree(path: &Path, flags: u32) -> io::Result<File> {
    let flags = flags | libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC;
    // SAFETY: the path outlives the call; the other arguments are plain values.
    let fd = path.with_nix_path(|path| unsafe {
        libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, path.as_ptr(), flags)
    })?;
    let fd = Errno::result(fd)? as RawFd;
    // SAFETY: the descriptor is new, and has no other owner.
    Ok(unsafe { File::from_raw_fd(fd) })
}

/// Mounts the result of [`clone_mount`].
pub(super) fn attach(tree: &File, target: &Path) -> io::Result<()> {
    fs::create_dir_all(target)?;
    attach_over(tree, target)
}

/// Like [`attach`], over a file or directory that exists.
pub(super) fn attach_over(tree: &File, target: &Path) -> io::Result<()> {
    let (fd, flags) = (tree.as_raw_fd(), libc::MOVE_MOUNT_F_EMPTY_PATH);
    // SAFETY: both paths outlive the call.
    let done = target.with_nix_path(|to| unsafe {
        libc::syscall(libc::SYS_move_mount, fd, c"".as_ptr(), libc::AT_FDCWD, to.as_ptr(), flags)
    })?;
    Ok(Errno::result(done).map(drop)?)
}
