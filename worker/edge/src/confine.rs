//! Takes from the process what it does not need once its ports are bound.

use std::{fs, io, path::Path};

use nix::{
    sys::prctl,
    unistd::{self, Gid, Uid},
};

/// The user and group of the process. Distributions give this number to no account.
pub const UID: u32 = 65533;

/// Leaves all threads without files and without root.
pub fn drop_privileges(run_dir: &Path) -> io::Result<()> {
    if unistd::geteuid().is_root() {
        // Nothing can be created in a removed directory.
        let empty = std::path::absolute(run_dir)?.join(format!("edge.{}", std::process::id()));
        fs::create_dir_all(&empty)?;
        unistd::chdir(&empty)?;
        fs::remove_dir(&empty)?;
        unistd::chroot(".")?;
        unistd::setgroups(&[])?;
        unistd::setgid(Gid::from_raw(UID))?;
        unistd::setuid(Uid::from_raw(UID))?;
    }
    // Keeps other processes of the same user from reading the keys.
    Ok(prctl::set_dumpable(false)?)
}
