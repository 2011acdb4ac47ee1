//! Containers on a host that is itself in a user namespace, as an unprivileged LXC guest is.

use std::fs;
use std::io::{self, ErrorKind};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use weft_image::user_namespace::{has_group, is_inside};
use weft_model::spec::{Field, Invalid};

use super::{Error, chain};

/// Group of terminals in all distributions.
const TTY: u32 = 5;

/// Returns the option of devpts that gives terminals their group, if this host has that ID.
pub(super) fn terminal_group() -> &'static str {
    if has_group(TTY) { "gid=5" } else { "gid=0" }
}

/// Whether this namespace forbids every change of the additional groups.
pub(super) fn denies_groups() -> bool {
    fs::read_to_string("/proc/self/setgroups").is_ok_and(|text| text.trim() == "deny")
}

/// Sets the score of this process. The runtime library does so too, but fails without naming it.
pub(super) fn set_oom_score(score: i32) -> Result<(), Error> {
    const FILE: &str = "/proc/self/oom_score_adj";
    match fs::write(FILE, score.to_string()) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            let reason = "only a daemon with CAP_SYS_RESOURCE can lower the score, and none in a \
                          user namespace (an unprivileged LXC guest); ask for a higher one";
            Err(Invalid::new(Field::OomScoreAdj, score, reason).into())
        }
        written => written.map_err(Error::io("cannot write", FILE)),
    }
}

/// Whether cgroups of version 1 are mounted that may stem from outside of this user namespace. The
/// kernel keeps such mounts, and the runtime library finds them even if they are covered.
pub(super) fn has_locked_cgroups() -> bool {
    let mounts = || fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    is_inside() && mounts().contains(" - cgroup ")
}

/// Mounts read-only cgroups of version 2, which the library leaves alone in a user namespace.
pub(super) fn cover_cgroups(target: &str) -> Result<(), Error> {
    let (kind, none) = (Some("cgroup2"), None::<&str>);
    // Only this mount becomes read-only: the file system is shared with the host.
    let read_only = MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY;
    unshare(CloneFlags::CLONE_NEWCGROUP)
        .and_then(|()| mount(kind, target, kind, MsFlags::empty(), none))
        .and_then(|()| mount(none, target, none, read_only, none))
        .map_err(|errno| Error::io("cannot cover", target)(errno.into()))
}

/// Adds the usual cause to the reason why a container could not be set up.
pub(super) fn explain_refusal(reason: String) -> String {
    if !is_inside() {
        return reason;
    }
    format!(
        "{reason} (this host is in a user namespace: an unprivileged LXC guest needs nesting, and \
         cannot mount disks or network file systems)"
    )
}

/// Describes an error, with the usual cause if the kernel has denied something.
pub(super) fn describe(error: &Error) -> String {
    let first: &(dyn std::error::Error + 'static) = error;
    let mut causes = std::iter::successors(Some(first), |&error| error.source());
    let is_denied = causes.any(|cause| {
        cause.downcast_ref::<io::Error>().is_some_and(|it| it.kind() == ErrorKind::PermissionDenied)
    });
    if is_denied { explain_refusal(chain(error)) } else { chain(error) }
}
