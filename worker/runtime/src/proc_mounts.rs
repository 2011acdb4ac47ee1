//! Mounts of the user in a container's /proc, which a hook makes in place of the runtime library.

use std::io;
use std::path::{Path, PathBuf};

use libcontainer::oci_spec::runtime::Mount;
use libcontainer::rootfs::utils::is_bind;
use nix::sys::statvfs::{FsFlags, statvfs};

use crate::mount_points::resolve;

/// Restrictions of a source that its bind mount keeps, with their options.
const RESTRICTIONS: [(FsFlags, &str); 4] = [
    (FsFlags::ST_RDONLY, "ro"),
    (FsFlags::ST_NOSUID, "nosuid"),
    (FsFlags::ST_NODEV, "nodev"),
    (FsFlags::ST_NOEXEC, "noexec"),
];

/// Returns the destination without links, if that is in /proc and the mount is not /proc's own.
pub(crate) fn target(root: &Path, mount: &Mount) -> Option<PathBuf> {
    // The links in /dev, such as /dev/fd, must keep working.
    if mount.destination().starts_with("/dev") {
        return None;
    }
    // A path that cannot be resolved gets its error when it is mounted.
    let real = resolve(root, mount.destination()).ok()?;
    (real.starts_with("/proc") && mount.typ().as_deref() != Some("proc")).then_some(real)
}

/// Returns the mount that the hook must make for `wanted`. Mounts outside /proc are unchanged.
pub(crate) fn adapt(root: &Path, wanted: &Mount) -> io::Result<Mount> {
    let mut mount = wanted.clone();
    let Some(real) = target(root, wanted) else { return Ok(mount) };
    // The hook is a child of the container's first process, which /proc/self stands for.
    let parent = std::os::unix::process::parent_id();
    mount.set_destination(of_process(&real, std::process::id(), parent));
    if let Some(source) = wanted.source().as_deref().filter(|_| is_bind(wanted)) {
        let flags = statvfs(source)?.flags();
        let mut options = wanted.options().clone().unwrap_or_default();
        let kept = RESTRICTIONS.iter().filter(|(flag, _)| flags.contains(*flag));
        options.extend(kept.map(|(_, option)| (*option).to_owned()));
        mount.set_options(Some(options));
    }
    Ok(mount)
}

/// Moves a path in the directory of process `from`, or of its main thread, to that of process `to`.
fn of_process(path: &Path, from: u32, to: u32) -> PathBuf {
    let thread = |pid| PathBuf::from(format!("/proc/{pid}/task/{pid}"));
    let process = |pid| PathBuf::from(format!("/proc/{pid}"));
    if let Ok(rest) = path.strip_prefix(thread(from)) {
        thread(to).join(rest).components().collect()
    } else if let Ok(rest) = path.strip_prefix(process(from)) {
        process(to).join(rest).components().collect()
    } else {
        path.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_of_the_hook_move_to_the_first_process() {
        let moved = |path| of_process(Path::new(path), 2, 1);
        assert_eq!(moved("/proc/2/mounts"), Path::new("/proc/1/mounts"));
        assert_eq!(moved("/proc/2/task/2/comm"), Path::new("/proc/1/task/1/comm"));
        assert_eq!(moved("/proc/23/mounts"), Path::new("/proc/23/mounts"));
        assert_eq!(moved("/proc/irq/2"), Path::new("/proc/irq/2"));
    }
}
