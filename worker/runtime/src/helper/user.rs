//! Switching to the container's user.

use std::io::IsTerminal;
use std::os::fd::AsFd;

use nix::unistd::{Gid, Uid, fchown, setgroups, setresgid, setresuid};
use weft_image::user_namespace::explain;

use super::process::Refused;
use crate::{EXIT_NOT_STARTED, user::Identity, user_namespace::denies_groups};

/// Gives the pipes and terminals on the standard descriptors to the user, who may open them by name
/// (/dev/stdout).
pub(super) fn chown_stdio(identity: &Identity) {
    for fd in [std::io::stdin().as_fd(), std::io::stdout().as_fd(), std::io::stderr().as_fd()] {
        let is_pipe = nix::sys::stat::fstat(fd)
            .is_ok_and(|meta| meta.st_mode & libc::S_IFMT == libc::S_IFIFO);
        if is_pipe || fd.is_terminal() {
            // The descriptor works without it, except by name.
            let _ = fchown(fd, Some(Uid::from_raw(identity.uid)), None);
        }
    }
}

/// Sets all groups, then the user. This cannot be undone.
pub(super) fn become_user(identity: &Identity) -> Result<(), Refused> {
    let groups: Vec<Gid> = identity.groups.iter().map(|gid| Gid::from_raw(*gid)).collect();
    let (uid, gid) = (Uid::from_raw(identity.uid), Gid::from_raw(identity.gid));
    setgroups(&groups)
        // Without other groups, the program runs as asked.
        .or_else(|e| {
            if groups.iter().all(|one| *one == gid) && denies_groups() { Ok(()) } else { Err(e) }
        })
        .and_then(|()| setresgid(gid, gid, gid))
        .and_then(|()| setresuid(uid, uid, uid))
        .map_err(|errno| explain(errno, identity.uid, identity.gid))
        .map_err(|e| Refused {
            code: EXIT_NOT_STARTED,
            reason: format!("become user {}:{}: {e}", identity.uid, identity.gid),
        })
}
