//! Sharing of volumes in memory.
//!
//! Such a volume is mounted only in the namespaces of its containers, so the kernel frees it with the
//! last one, whatever happens to the daemon. A file beside the volume lists the processes that have
//! it mounted, and the next container copies the mount from one of them.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use weft_proto::file;

use crate::{namespaces, pid, volumes::Locked};

const USERS: &str = "users.json";

/// A process that has the volume mounted.
#[derive(Serialize, Deserialize)]
struct User {
    pid: i32,
    boot: String,
    start_ticks: u64,
    /// Directory of the volume, which differs in a copy of the state directory.
    volume: PathBuf,
    /// Mount point in the namespace of the process.
    target: PathBuf,
    /// Device and inode of the file system's root.
    root: (u64, u64),
}

impl User {
    /// Returns `None` if the process no longer has the mount.
    fn clone_mount(&self) -> io::Result<Option<File>> {
        use libc::{EINVAL, ELOOP, ENOENT, ENOTDIR, ESRCH};
        match namespaces::clone_mount(self.pid, &self.target) {
            // A container can put something else at the path.
            Ok(tree) => Ok((identity(&tree.metadata()?) == self.root).then_some(tree)),
            Err(error) => match error.raw_os_error() {
                Some(EINVAL | ELOOP | ENOENT | ENOTDIR | ESRCH) => Ok(None),
                _ => Err(error),
            },
        }
    }
}

/// Mounts the file system of another container over the volume's directory. Returns whether there is
/// one.
pub(super) fn join(volume: &Locked) -> io::Result<bool> {
    for user in users(volume)? {
        if let Some(tree) = user.clone_mount()? {
            namespaces::attach(&tree, volume.data())?;
            return Ok(true);
        }
    }
    Ok(false)
}

/// Records that a process has the file system at `target` that the caller has at the volume's
/// directory.
pub(super) fn add_user(volume: &Locked, pid: i32, target: &Path) -> io::Result<()> {
    let Some(start_ticks) = pid::start_ticks(pid) else { return Ok(()) };
    let mut users = users(volume)?;
    users.push(User {
        pid,
        boot: pid::boot_id(),
        start_ticks,
        volume: volume.data().to_owned(),
        target: target.to_owned(),
        root: identity(&fs::metadata(volume.data())?),
    });
    file::replace(&volume.data().with_file_name(USERS), &serde_json::to_vec(&users)?)
}

/// Returns the recorded processes that still exist.
fn users(volume: &Locked) -> io::Result<Vec<User>> {
    let mut users: Vec<User> = match fs::read(volume.data().with_file_name(USERS)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        // Only a crash of the machine damages the file, and that ends all users.
        read => serde_json::from_slice(&read?).unwrap_or_default(),
    };
    let boot = pid::boot_id();
    users.retain(|user| {
        user.boot == boot
            && user.volume == volume.data()
            && pid::start_ticks(user.pid) == Some(user.start_ticks)
    });
    Ok(users)
}

fn identity(meta: &Metadata) -> (u64, u64) {
    (meta.dev(), meta.ino())
}
