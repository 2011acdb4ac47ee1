//! The user namespace of this process. In one other than the kernel's first, such as that of an
//! unprivileged LXC guest, root has only some IDs, and can create no devices and no `trusted.*`
//! attributes.

use std::fs;
use std::io;
use std::ops::Range;
use std::sync::LazyLock;

use nix::errno::Errno;

const ALL: Range<u64> = 0..u32::MAX as u64;

static USERS: LazyLock<Vec<Range<u64>>> = LazyLock::new(|| read("/proc/self/uid_map"));
static GROUPS: LazyLock<Vec<Range<u64>>> = LazyLock::new(|| read("/proc/self/gid_map"));

/// Returns the IDs in a map of user_namespaces(7). A kernel without them has no such file.
fn read(map: &str) -> Vec<Range<u64>> {
    let range = |line: &str| {
        let mut numbers = line.split_whitespace().map(str::parse::<u64>);
        let (first, count) = (numbers.next()?.ok()?, numbers.nth(1)?.ok()?);
        Some(first..first + count)
    };
    match fs::read_to_string(map) {
        Ok(text) => text.lines().filter_map(range).collect(),
        Err(_) => Vec::from([ALL]),
    }
}

/// Whether this process is in a user namespace other than the first.
pub fn is_inside() -> bool {
    *USERS != [ALL]
}

pub fn has_group(gid: u32) -> bool {
    GROUPS.iter().any(|range| range.contains(&gid.into()))
}

/// Converts the error of a call that takes a user and a group, and explains an ID that is missing
/// here.
pub fn explain(errno: Errno, uid: u32, gid: u32) -> io::Error {
    if errno != Errno::EINVAL || !is_inside() {
        return errno.into();
    }
    io::Error::other(format!(
        "{uid}:{gid} is outside of the IDs of this host's user namespace; give the LXC guest a \
         larger map of IDs"
    ))
}
