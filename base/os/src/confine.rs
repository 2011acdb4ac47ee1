//! Takes root and the host's files from a process that reads packets from outside.

use std::{
    fs, io,
    os::unix::fs::{MetadataExt as _, chown},
    path::Path,
};

use caps::{
    CapSet,
    Capability::{self, CAP_NET_ADMIN, CAP_NET_BIND_SERVICE},
};
use nix::{
    mount::{MntFlags, MsFlags, mount, umount2},
    sys::{
        prctl,
        stat::{Mode, SFlag, mknod},
    },
    unistd::{self, Gid, Uid},
};

const TUN: &str = "/dev/net/tun";

/// What a process keeps.
pub struct Rights {
    /// Its user and group. Distributions give these numbers to no account.
    pub user: u32,
    capabilities: &'static [Capability],
    opens_tun: bool,
}

/// Binds its ports before.
pub const EDGE: Rights = Rights { user: 65533, capabilities: &[], opens_tun: false };
/// Needs larger socket buffers than the host allows others.
pub const WIRE: Rights =
    Rights { user: 65531, capabilities: &[CAP_NET_ADMIN, CAP_NET_BIND_SERVICE], opens_tun: true };
/// Opens the addresses of allowed names in nftables.
pub const RESOLVER: Rights =
    Rights { user: 65529, capabilities: &[CAP_NET_ADMIN], opens_tun: false };
/// Gets its interfaces from the daemon.
pub const GATEWAY: Rights =
    Rights { user: 65530, capabilities: &[CAP_NET_BIND_SERVICE], opens_tun: false };

impl Rights {
    /// Like [`Self::confine`], but goes on in a user namespace, which may lack the user, and whose
    /// capabilities do not reach the host. Returns a warning in that case.
    pub fn confine_on_host(&self, run_dir: &Path) -> io::Result<Option<String>> {
        let map = fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
        judge(self.confine(run_dir), &map)
    }

    /// Gives up everything else. Threads that exist already keep no capabilities.
    pub fn confine(&self, run_dir: &Path) -> io::Result<()> {
        prctl::set_no_new_privs()?;
        if unistd::geteuid().is_root() {
            match self.change_root(run_dir) {
                // No device can be made in a user namespace, but the host's may be open to all.
                Err(_) if self.opens_tun && fs::metadata(TUN)?.mode() & 0o6 == 0o6 => {}
                changed => changed?,
            }
            let mut kept = caps::read(None, CapSet::Permitted).map_err(io::Error::other)?;
            kept.retain(|it| self.capabilities.contains(it));
            prctl::set_keepcaps(true)?;
            unistd::setgroups(&[])?;
            unistd::setgid(Gid::from_raw(self.user))?;
            unistd::setuid(Uid::from_raw(self.user))?;
            for set in [CapSet::Effective, CapSet::Permitted] {
                caps::set(None, set, &kept).map_err(io::Error::other)?;
            }
        }
        // Keeps other processes of the same user from reading the keys.
        Ok(prctl::set_dumpable(false)?)
    }

    fn change_root(&self, run_dir: &Path) -> io::Result<()> {
        // In a static program, the first draw opens /dev/urandom, and all later ones use that file.
        let _: u8 = rand::random();
        let root = std::path::absolute(run_dir)?.join(format!("root.{}", std::process::id()));
        fs::create_dir_all(&root)?;
        let entered = match self.opens_tun {
            true => self.enter_with_tun(&root),
            false => std::env::set_current_dir(&root),
        };
        // Nothing can be created in a removed directory.
        entered.and(fs::remove_dir(&root))?;
        Ok(unistd::chroot(".")?)
    }

    /// Uses a file system of its own, because that of the run directory allows no devices.
    fn enter_with_tun(&self, root: &Path) -> io::Result<()> {
        let device = fs::metadata(TUN)?.rdev();
        mount(Some("tmpfs"), root, Some("tmpfs"), MsFlags::MS_NOEXEC, Some("mode=755,size=4k"))?;
        unistd::chdir(root).and(umount2(root, MntFlags::MNT_DETACH))?;
        fs::create_dir_all("dev/net")?;
        mknod("dev/net/tun", SFlag::S_IFCHR, Mode::S_IRUSR | Mode::S_IWUSR, device)?;
        ["dev", "dev/net", "dev/net/tun"].iter().try_for_each(|it| chown(it, Some(self.user), None))
    }
}

/// Turns a failure into a warning, unless the process is root of the host.
fn judge(confined: io::Result<()>, uid_map: &str) -> io::Result<Option<String>> {
    // Only the first namespace has all IDs.
    let is_host_root =
        uid_map.split_whitespace().nth(2).is_none_or(|it| it.parse() == Ok(u32::MAX));
    match confined.map_err(|error| format!("failed to give up root: {error}")) {
        Err(text) if is_host_root => Err(io::Error::other(text)),
        confined => Ok(confined.err()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_root_of_a_user_namespace_goes_on_unconfined() {
        let failure = || Err(io::Error::other("denied"));
        assert!(judge(failure(), "0 0 4294967295\n").is_err());
        assert!(judge(failure(), "").is_err());
        assert!(judge(failure(), "0 1000 1\n").unwrap().unwrap().contains("denied"));
        assert_eq!(judge(Ok(()), "0 0 4294967295\n").unwrap(), None);
    }
}
