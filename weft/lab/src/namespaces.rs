//! Network, mount and UTS namespaces, which a sleeping process holds, and commands inside them.

use std::{
    ffi::{OsStr, OsString},
    fs::{self, File},
    io,
    os::{fd::RawFd, unix::process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use nix::{
    sched::{CloneFlags, setns, unshare},
    unistd::{close, sethostname, setsid},
};
use serde::{Deserialize, Serialize};
use weft_overlay::kernel::lab::Network;

use crate::{
    cgroups::Cgroups,
    error::{About as _, Error, Result},
    mounts::{self, Mount},
    process::{self, Helper},
};

pub(crate) const HOLD: &str = "hold";
pub(crate) const ENTER: &str = "enter";
const KINDS: [(&str, CloneFlags); 3] = [
    ("net", CloneFlags::CLONE_NEWNET),
    ("uts", CloneFlags::CLONE_NEWUTS),
    ("mnt", CloneFlags::CLONE_NEWNS),
];

/// How new namespaces differ from those of the machine.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Setup {
    pub hostname: Option<String>,
    pub mounts: Vec<Mount>,
    /// Working directory of the holder; `/` by default.
    pub dir: Option<PathBuf>,
}

/// The arguments of [`ENTER`].
#[derive(Serialize, Deserialize)]
struct Entry {
    /// The holder of the namespaces; `None` to enter only the cgroups.
    pid: Option<u32>,
    cgroups: Vec<PathBuf>,
    dir: PathBuf,
    is_detached: bool,
}

/// Namespaces that exist until their holder is killed.
#[derive(Clone, Debug)]
pub struct Namespaces {
    pub(crate) helper: Helper,
    pid: u32,
    pub(crate) cgroups: Cgroups,
}

impl Namespaces {
    /// Creates the namespaces, and returns them with their holder, which outlives this process.
    pub fn create(helper: &Helper, cgroups: Cgroups, setup: &Setup) -> Result<(Self, Child)> {
        let what = "cannot create namespaces";
        let arguments = serde_json::to_string(&(cgroups.dirs(), setup)).about(what)?;
        let holder =
            process::start(what, helper.command(HOLD).arg(arguments).stdin(Stdio::null()))?;
        let namespaces = Self { helper: helper.clone(), pid: holder.id(), cgroups };
        namespaces.network()?.set_up("lo")?;
        Ok((namespaces, holder))
    }

    /// Like [`Self::create`], and writes the holder's ID to a file for [`Self::find`].
    pub(crate) fn keep(
        helper: &Helper,
        cgroups: Cgroups,
        setup: &Setup,
        file: &Path,
    ) -> Result<Self> {
        let (namespaces, _) = Self::create(helper, cgroups.create()?, setup)?;
        fs::write(file, namespaces.pid.to_string()).about(file.display())?;
        Ok(namespaces)
    }

    pub(crate) fn find(helper: &Helper, cgroups: Cgroups, file: &Path) -> Option<Self> {
        Some(Self { helper: helper.clone(), pid: cgroups.process_of(file)?, cgroups })
    }

    /// Returns the ID of the process that holds the namespaces.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    pub fn network(&self) -> Result<Network> {
        Ok(Network::of(self.pid)?)
    }

    /// Returns a command that will run in these namespaces and their cgroups, in `dir`. Its process
    /// becomes the program, so signals and the exit code need no relay.
    pub fn command(&self, dir: &Path, argv: &[impl AsRef<OsStr>]) -> Command {
        Entry::new(Some(self.pid), &self.cgroups, dir).command(&self.helper, argv)
    }

    /// Returns a command that will run in these namespaces and other cgroups, in a session of its
    /// own, and without the variables and descriptors of this process.
    pub(crate) fn detached(&self, cgroups: &Cgroups, argv: &[impl AsRef<OsStr>]) -> Command {
        Entry::new(Some(self.pid), cgroups, Path::new("/")).detached(&self.helper, argv)
    }
}

/// Returns a command that will run on the machine itself, but in these cgroups.
pub(crate) fn in_cgroups(helper: &Helper, cgroups: &Cgroups, argv: &[OsString]) -> Command {
    Entry::new(None, cgroups, Path::new(".")).command(helper, argv)
}

/// Like [`Namespaces::detached`], in the namespaces of the machine itself.
pub(crate) fn detached_on_machine(helper: &Helper, cgroups: &Cgroups, argv: &[&str]) -> Command {
    Entry::new(None, cgroups, Path::new("/")).detached(helper, argv)
}

impl Entry {
    fn new(pid: Option<u32>, cgroups: &Cgroups, dir: &Path) -> Self {
        // JSON has no room for other paths.
        let dir = dir.to_str().unwrap_or("/").into();
        Self { pid, cgroups: cgroups.dirs().to_vec(), dir, is_detached: false }
    }

    fn detached(self, helper: &Helper, argv: &[impl AsRef<OsStr>]) -> Command {
        let mut command = Self { is_detached: true, ..self }.command(helper, argv);
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.stdin(Stdio::null());
        command
    }

    fn command(&self, helper: &Helper, argv: &[impl AsRef<OsStr>]) -> Command {
        let mut command = helper.command(ENTER);
        command.arg(serde_json::to_string(self).unwrap_or_default()).args(argv);
        command
    }
}

/// The preparation of the holder.
pub(crate) fn hold(arguments: &str) -> Result {
    let (cgroups, setup): (Vec<PathBuf>, Setup) = serde_json::from_str(arguments).about(HOLD)?;
    Cgroups::found(cgroups).join()?;
    detach()?;
    unshare(KINDS.into_iter().map(|(_, kind)| kind).collect()).about("unshare")?;
    mounts::apply(&setup.mounts)?;
    setup.hostname.map_or(Ok(()), sethostname).about("the host name")?;
    let dir = setup.dir.unwrap_or_else(|| "/".into());
    std::env::set_current_dir(&dir).about(dir.display())
}

/// Enters namespaces and replaces this process by a program. Returns why that was not possible.
pub(crate) fn enter(arguments: &str, program: &OsStr, rest: &[OsString]) -> Result<io::Error> {
    let entry: Entry = serde_json::from_str(arguments).about(ENTER)?;
    Cgroups::found(entry.cgroups).join()?;
    if entry.is_detached {
        detach()?;
    }
    if let Some(pid) = entry.pid {
        for (name, kind) in KINDS {
            let path = format!("/proc/{pid}/ns/{name}");
            setns(File::open(&path).about(&path)?, kind).about(&path)?;
        }
        // The namespace may hide the directory. The program then starts in `/`.
        let _ = std::env::set_current_dir(entry.dir);
    }
    // The starter may have blocked the signals that it passes on.
    nix::sys::signal::SigSet::empty().thread_set_mask().map_err(|it| Error::new(ENTER, it))?;
    Ok(Command::new(program).args(rest).exec())
}

/// Leaves the terminal, and closes inherited pipes and locks, for whose end the caller may wait.
pub(crate) fn detach() -> Result {
    setsid().map_err(|errno| Error::new("setsid", errno))?;
    let entries = fs::read_dir("/proc/self/fd").about("/proc/self/fd")?.flatten();
    let open: Vec<RawFd> = entries.filter_map(|it| it.file_name().to_str()?.parse().ok()).collect();
    for fd in open.into_iter().filter(|fd| *fd > 2) {
        // One of them was the listing itself.
        let _ = close(fd);
    }
    Ok(())
}
