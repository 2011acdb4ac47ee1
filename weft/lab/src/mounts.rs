//! The files in which a mount namespace differs from the machine.

use std::{
    fs::{self, File},
    io,
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use serde::{Deserialize, Serialize};

use crate::error::{About as _, Result};

const NONE: Option<&str> = None;

/// One change. Its target is skipped if it is missing, unless it is inside an emptied directory:
/// nothing may be created in the machine's own directories.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Mount {
    /// Covers a directory with an empty one.
    Empty(PathBuf),
    /// Shows a file or directory of the machine at another place, or again at its own.
    Bind { from: PathBuf, to: PathBuf },
    /// Makes /sys list the links of the new network namespace.
    Links,
}

/// Applies the changes to this process's own, new mount namespace.
pub(crate) fn apply(mounts: &[Mount]) -> Result {
    // New mounts stay inside, and the machine can still unmount its disks.
    mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_SLAVE, NONE).about("/")?;
    // Sources and symbolic links are looked at before a mount hides them.
    let prepare = |mount: &Mount| match mount {
        Mount::Bind { from, to } => {
            let source = File::open(from).about(from.display())?;
            Ok(Some((source, fs::canonicalize(to).unwrap_or_else(|_| to.clone()))))
        }
        Mount::Empty(_) | Mount::Links => Ok(None),
    };
    let binds = mounts.iter().map(prepare).collect::<Result<Vec<_>>>()?;
    let mut emptied = Vec::new();
    for (change, prepared) in mounts.iter().zip(binds) {
        match (change, prepared) {
            (Mount::Empty(dir), _) if dir.is_dir() => {
                mount(Some("tmpfs"), dir, Some("tmpfs"), MsFlags::empty(), Some("mode=755"))
                    .about(dir.display())?;
                emptied.push(dir);
            }
            (Mount::Links, _) => {
                // A container may forbid this, and the daemon does not need it.
                let _ = show_own_links();
            }
            (Mount::Bind { .. }, Some((source, to)))
                if to.exists() || emptied.iter().any(|dir| to.starts_with(dir)) =>
            {
                bind(&source, &to).about(to.display())?;
            }
            (Mount::Empty(_) | Mount::Bind { .. }, _) => {}
        }
    }
    Ok(())
}

/// Takes two directories from a new sysfs. A whole new /sys would hide the cgroups.
fn show_own_links() -> io::Result<()> {
    let (sys, fresh) = (Path::new("/sys"), Path::new("/sys/bus"));
    mount(Some("sysfs"), fresh, Some("sysfs"), MsFlags::empty(), NONE)?;
    let take = |dir| bind(&File::open(fresh.join(dir))?, &sys.join(dir));
    let taken = ["class/net", "devices/virtual/net"].into_iter().try_for_each(take);
    umount2(fresh, MntFlags::MNT_DETACH)?;
    taken
}

fn bind(source: &File, to: &Path) -> io::Result<()> {
    if source.metadata()?.is_dir() {
        fs::create_dir_all(to)?;
    } else if !to.exists() {
        to.parent().map_or(Ok(()), fs::create_dir_all)?;
        File::create(to)?;
    }
    let from = format!("/proc/self/fd/{}", source.as_raw_fd());
    Ok(mount(Some(from.as_str()), to, NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE)?)
}
