//! Opens, checks and enters network namespaces.

use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};

use super::{KernelError, sys};
use crate::dataplane::NetnsRef;

/// Creates an empty network namespace and keeps it by a bind mount at `path`, so that it outlives
/// this process.
pub(crate) fn make(path: &Path) -> Result<(), KernelError> {
    let file = path.display().to_string();
    let (at, what) = (path.to_owned(), file.clone());
    let held = move || {
        unshare(CloneFlags::CLONE_NEWNET)?;
        let own = Path::new("/proc/thread-self/ns/net");
        mount(Some(own), &at, None::<&Path>, MsFlags::MS_BIND, None::<&Path>)
    };
    File::create(path).map_err(|error| KernelError::io(&what, &error))?;
    let thread = std::thread::Builder::new().name("weft-netns".to_owned()).spawn(held);
    let thread = thread.map_err(|error| KernelError::io("starting a thread", &error))?;
    let panicked = |_| KernelError::errno(&what, libc::EIO);
    let result = thread.join().map_err(panicked)?;
    result.map_err(|errno| KernelError::errno(file, errno as i32))
}

/// Runs `work` in a new, empty network namespace that is removed with its thread.
pub(crate) fn in_new_namespace<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, KernelError> + Send + 'static,
) -> Result<T, KernelError> {
    let thread = std::thread::Builder::new().name("weft-elsewhere".to_owned());
    let thread = thread.spawn(|| {
        unshare(CloneFlags::CLONE_NEWNET)
            .map_err(|errno| KernelError::errno("creating a network namespace", errno as i32))?;
        work()
    });
    let thread = thread.map_err(|error| KernelError::io("starting a thread", &error))?;
    thread.join().map_err(|_| KernelError::errno("a thread panicked", libc::EIO))?
}

/// Removes a namespace that [`make`] has created.
pub(crate) fn unmount(path: &Path) -> Result<(), KernelError> {
    let what = || path.display().to_string();
    match umount2(path, MntFlags::MNT_DETACH) {
        // Nothing was mounted.
        Ok(()) | Err(nix::errno::Errno::EINVAL) => {}
        Err(errno) => return Err(KernelError::errno(what(), errno as i32)),
    }
    std::fs::remove_file(path).map_err(|error| KernelError::io(what(), &error))
}

/// An open network namespace. The kernel keeps it as long as this value exists.
#[derive(Debug)]
pub(crate) struct NetnsHandle {
    file: File,
    inode: u64,
}

impl NetnsHandle {
    /// Opens the calling thread's own namespace.
    pub(crate) fn current() -> Result<Self, KernelError> {
        Self::open_path("/proc/thread-self/ns/net")
    }

    /// Opens the namespace of a sandbox; fails if the file is something else, or is `host`.
    pub(crate) fn open(reference: &NetnsRef, host: &NetnsHandle) -> Result<Self, KernelError> {
        let path = reference.0.display().to_string();
        let netns = Self::open_path(&path)?;
        if netns.inode == host.inode {
            return Err(KernelError::NotASandbox { path, what: "the host's own namespace" });
        }
        Ok(netns)
    }

    /// Opens the namespace that [`make`] has mounted at `path`, if there is one.
    pub(crate) fn open_mounted(path: &Path) -> Option<Self> {
        // A file without a mount is left by an interrupted creation, or by an earlier boot.
        Self::open_path(&path.display().to_string()).ok()
    }

    /// Returns whether both are the same namespace.
    pub(crate) fn is(&self, other: &NetnsHandle) -> bool {
        self.inode == other.inode
    }

    /// Returns whether the namespace belongs to a user namespace other than the kernel's first.
    pub(crate) fn is_unprivileged(&self) -> bool {
        /// `PROC_USER_INIT_INO` of the kernel.
        const FIRST: u64 = 0xefff_fffd;
        let owner = sys::namespace_owner(self.file.as_fd());
        owner.and_then(|owner| File::from(owner).metadata()).is_ok_and(|it| it.ino() != FIRST)
    }

    fn open_path(path: &str) -> Result<Self, KernelError> {
        let fail = |error: std::io::Error| KernelError::io(path, &error);
        let file = File::open(path).map_err(fail)?;
        let what = match sys::namespace_kind(file.as_fd()) {
            Ok(libc::CLONE_NEWNET) => {
                return Ok(Self { inode: file.metadata().map_err(fail)?.ino(), file });
            }
            Ok(_) => "not a network namespace",
            Err(_) => "not a namespace",
        };
        Err(KernelError::NotASandbox { path: path.to_owned(), what })
    }

    /// Returns the descriptor, for netlink attributes that refer to a namespace.
    pub(crate) fn fd(&self) -> u32 {
        use std::os::fd::AsRawFd;
        self.file.as_raw_fd().cast_unsigned()
    }

    /// Runs `work` with the calling thread inside this namespace, then returns the thread to
    /// `home`. Only for threads of our own: other work on the thread would run in the wrong
    /// namespace.
    pub(crate) fn enter<T>(
        &self,
        home: &NetnsHandle,
        work: impl FnOnce() -> T,
    ) -> Result<T, KernelError> {
        let go = |netns: &NetnsHandle| {
            setns(&netns.file, CloneFlags::CLONE_NEWNET)
                .map_err(|errno| KernelError::errno("setns", errno as i32))
        };
        go(self)?;
        let result = work();
        // Returning to a namespace whose file is open fails only if the capability was dropped
        // between the two calls. Continuing in the wrong namespace would be worse than stopping.
        assert!(go(home).is_ok(), "cannot return to the host's network namespace");
        Ok(result)
    }
}
