//! Cgroups of a container, on version 1, version 2 or both (hybrid).
//! `parents.rs` decides where they are. A limit that cannot be set is not an error: the container
//! runs without it, and `Applied` reports it.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use weft_model::spec::ContainerSpec;

use super::Error;
use super::capabilities::DeviceGuard;

mod counters;
mod cpuset;
mod devices;
mod freezer;
mod limits;
mod mounted;
mod parents;
mod room;
mod tree;

pub(crate) use cpuset::check_cpus;
pub(crate) use devices::DeviceRule;
pub use parents::Parents;
pub(crate) use room::Room;

/// How long the processes of a killed container may keep its cgroup busy.
const REMOVE_DEADLINE: Duration = Duration::from_secs(2);
const REMOVE_POLL: Duration = Duration::from_millis(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Controller {
    Memory,
    Cpu,
    Pids,
    Devices,
    Cpuset,
    Freezer,
    Cpuacct,
    Blkio,
}

impl Controller {
    const ALL: [Self; 8] = [
        Self::Memory,
        Self::Cpu,
        Self::Pids,
        Self::Devices,
        Self::Cpuset,
        Self::Freezer,
        Self::Cpuacct,
        Self::Blkio,
    ];
    /// Controllers whose settings can change while a container runs.
    const LIMITING: [Self; 4] = [Self::Memory, Self::Cpu, Self::Pids, Self::Cpuset];

    /// Returns the name in version 2; `None` for what every cgroup has there.
    fn unified_name(self) -> Option<&'static str> {
        match self {
            Self::Devices | Self::Freezer | Self::Cpuacct => None,
            Self::Blkio => Some("io"),
            _ => Some(self.name()),
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Cpu => "cpu",
            Self::Pids => "pids",
            Self::Devices => "devices",
            Self::Cpuset => "cpuset",
            Self::Freezer => "freezer",
            Self::Cpuacct => "cpuacct",
            Self::Blkio => "blkio",
        }
    }
}

/// Device files that a container may open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Devices {
    /// Docker's list, and these.
    Only(Vec<DeviceRule>),
    All,
}

/// Cgroups and limits that a container received. `missing` has one readable line for each requested
/// limit that could not be set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// The container's own directories, removed at its end.
    pub dirs: Vec<PathBuf>,
    pub missing: Vec<String>,
    /// Whether a device cgroup restricts the container.
    pub devices: bool,
    /// File that counts processes killed by the memory limit.
    pub oom_file: Option<PathBuf>,
    pub v2: Option<PathBuf>,
    pub v1: BTreeMap<Controller, PathBuf>,
}

impl Applied {
    pub(crate) fn guard(&self) -> DeviceGuard {
        if self.devices { DeviceGuard::Cgroup } else { DeviceGuard::None }
    }

    /// Returns the container's cgroup for a controller.
    fn dir(&self, controller: Controller) -> Option<(&Path, limits::Version)> {
        let own = self.v1.get(&controller).map(|dir| (dir.as_path(), limits::Version::One));
        own.or_else(|| Some((self.v2.as_deref()?, limits::Version::Two)))
    }

    pub(super) fn report_missing(
        &mut self,
        controller: Controller,
        spec: &ContainerSpec,
        reason: &str,
    ) {
        if let Some(what) = limits::wanted(controller, spec) {
            self.missing.push(format!("{what} not applied: {reason}"));
        }
    }
}

/// Moves the calling process into the cgroups.
pub(crate) fn join(dirs: &[PathBuf]) -> Result<(), Error> {
    for dir in dirs {
        let file = dir.join("cgroup.procs");
        std::fs::write(&file, "0").map_err(Error::io("cannot join cgroup", file))?;
    }
    Ok(())
}

/// Like [`join`], for a running container. In version 2, a cgroup whose children have controllers
/// takes no process, so the caller then joins the child that has the process `first`.
pub(crate) fn join_running(dirs: &[PathBuf], first: i32) -> Result<(), Error> {
    for top in dirs {
        let Err(error) = join(std::slice::from_ref(top)) else { continue };
        let mut joined = false;
        tree::for_each(top, |dir| {
            joined |= has_line(&dir.join("cgroup.threads"), &first.to_string())
                && !has_line(&dir.join("cgroup.events"), "frozen 1")
                && join(&[dir.to_owned()]).is_ok();
        });
        if !joined {
            return Err(error);
        }
    }
    Ok(())
}

fn has_line(file: &Path, wanted: &str) -> bool {
    std::fs::read_to_string(file).is_ok_and(|text| text.lines().any(|line| line == wanted))
}

/// Kills the processes in the cgroups and removes them. Missing cgroups are not an error.
pub(crate) fn remove(dirs: &[PathBuf]) -> Result<(), Error> {
    let deadline = Instant::now() + REMOVE_DEADLINE;
    for dir in dirs {
        loop {
            match std::fs::remove_dir(dir) {
                Ok(()) => break,
                Err(error) if error.kind() == io::ErrorKind::NotFound => break,
                Err(error) if Instant::now() > deadline => {
                    return Err(Error::CgroupBusy { dir: dir.clone(), source: error });
                }
                Err(_) => {}
            }
            // In all hierarchies, because the freezer may hold the processes of this one.
            kill(dirs);
            // A child that is still busy shows in the next round.
            tree::for_each(dir, |child| drop(std::fs::remove_dir(child)));
            std::thread::sleep(REMOVE_POLL);
        }
    }
    Ok(())
}

/// Kills the processes in the cgroups without waiting.
pub(crate) fn kill(dirs: &[PathBuf]) {
    dirs.iter().for_each(|dir| tree::for_each(dir, kill_all));
}

fn kill_all(dir: &Path) {
    for pid in parents::processes(dir) {
        // Fails if the process has exited meanwhile.
        let _ = nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::SIGKILL);
    }
    // In version 1, frozen processes do not die. Fails for other controllers.
    let _ = freezer::request(dir, limits::Version::One, false);
}
