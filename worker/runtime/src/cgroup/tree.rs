//! A container's cgroup with those that the container has created in it, as systemd and Docker do.

use std::{
    fs::{self, File},
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
};

pub(super) fn children(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let dirs = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    dirs.map(|entry| entry.path()).collect()
}

/// Visits all cgroups, children before their parent. A path is valid only during its visit: it
/// starts at the open parent, because the whole path may be longer than `PATH_MAX`.
pub(super) fn for_each(top: &Path, mut visit: impl FnMut(&Path)) {
    let mut pending = vec![(top.to_owned(), None)];
    while let Some((dir, opened)) = pending.pop() {
        if opened.is_some() {
            visit(&dir);
        } else if let Ok(file) = File::open(&dir) {
            let below = children(format!("/proc/self/fd/{}", file.as_raw_fd()).as_ref());
            pending.push((dir, Some(file)));
            pending.extend(below.into_iter().map(|child| (child, None)));
        }
    }
}
