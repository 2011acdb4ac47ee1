//! Parent cgroups of the containers' cgroups.
//!
//! Under a service manager, containers are in a cgroup of their own at the top of each hierarchy,
//! as with Docker's cgroupfs driver. They cannot be in the service's own cgroup: version 2 allows
//! no process in a cgroup whose children have controllers, so the service manager could not restart
//! the daemon while a container runs. Without a service manager, or if the top is not writable,
//! they are in the cgroup that the daemon was started in.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::unistd::{AccessFlags, access};
use sha2::{Digest as _, Sha256};
use weft_model::spec::ContainerSpec;

use super::super::ContainerId;
use super::limits::{Version, set, set_devices, wanted};
use super::mounted::{DAEMON_LEAF, Dirs, Mounted};
use super::{Applied, Controller, Devices, REMOVE_DEADLINE, REMOVE_POLL, cpuset};

/// Cgroup at the top. A daemon with another run directory appends a hash of it.
const NAME: &str = "weft";
const RUN_DIR: &str = "/run/weft";
/// Cgroup of shims and other helper processes that outlive the daemon.
const HELPERS: &str = "weft-shims";
/// Attempts to create a cgroup that another process keeps removing.
const TRIES: usize = 5;
/// How long processes may keep starting others while they are moved.
const MOVE_DEADLINE: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parents {
    dirs: Dirs,
    /// Topmost visible cgroups of version 1 and 2.
    top: Dirs,
    /// Cgroup that a service manager created for the daemon, if containers are outside of it.
    service: Option<Dirs>,
}

impl Parents {
    /// Detects the parent cgroups for the daemon with this run directory.
    pub fn detect(run_dir: &Path) -> Self {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let mounted = Mounted::parse(&read("/proc/self/mountinfo"), &read("/proc/self/cgroup"));
        Self::choose(mounted, &name(run_dir), |dir| access(dir, AccessFlags::W_OK).is_ok())
    }

    pub(super) fn choose(mounted: Mounted, name: &str, writable: impl Fn(&Path) -> bool) -> Self {
        let Mounted { top, own, managed } = mounted;
        if managed && top.all().iter().all(|dir| writable(dir)) {
            return Self { dirs: top.below(name), top, service: Some(own) };
        }
        Self { dirs: Dirs { systemd: None, ..own }, top, service: None }
    }

    /// Parses the texts of /proc, assuming that everything is writable.
    pub(crate) fn parse(mountinfo: &str, cgroup: &str) -> Self {
        Self::choose(Mounted::parse(mountinfo, cgroup), NAME, |_| true)
    }

    /// Returns the directories that `create` would use. They are saved before they are created, so
    /// that a crash in between leaves no unknown cgroup.
    pub(crate) fn planned(&self, id: &ContainerId) -> Vec<PathBuf> {
        self.dirs.below(&group(id)).all()
    }

    /// Creates the container's cgroups and sets its limits. It gets all controllers, because Java
    /// ignores every limit if one is missing.
    pub(crate) fn create(
        &self,
        id: &ContainerId,
        spec: &ContainerSpec,
        devices: &Devices,
    ) -> Applied {
        let dirs = self.dirs.below(&group(id));
        let mut applied = Applied::default();
        if let Some(dir) = dirs.systemd.filter(|dir| make(dir).is_ok()) {
            applied.dirs.push(dir);
        }
        let unified = dirs.v2.filter(|_| self.needs_unified()).map(|dir| make(&dir).map(|()| dir));
        if let Some(Ok(dir)) = &unified {
            applied.v2 = Some(dir.clone());
            applied.dirs.push(dir.clone());
        }
        for controller in Controller::ALL {
            let is_wanted = wanted(controller, spec).is_some();
            let made = match (dirs.v1.get(&controller), &unified) {
                (Some(dir), _) => make(dir).map(|()| (dir, Version::One)),
                (None, Some(Ok(dir))) => self.enable(controller).map(|()| (dir, Version::Two)),
                (None, Some(Err(error))) => Err(io::Error::new(error.kind(), error.to_string())),
                (None, None) => Err(missing()),
            };
            let (dir, version) = match made {
                Ok(made) => made,
                Err(error) => {
                    applied.report_missing(controller, spec, &error.to_string());
                    continue;
                }
            };
            let done = match (controller, devices) {
                (Controller::Devices, Devices::Only(rules)) => {
                    set_devices(dir, version, rules).map(|()| applied.devices = true)
                }
                // The cgroup inherits the device access of its parent.
                (Controller::Devices, Devices::All) => Ok(()),
                _ if is_wanted => set(dir, version, controller, spec),
                _ => Ok(()),
            };
            if let Err((file, error)) = done {
                applied.report_missing(controller, spec, &format!("{file}: {error}"));
            }
            if controller == Controller::Memory {
                applied.oom_file = Some(dir.join(version.oom_file()));
            }
            if !applied.dirs.contains(dir) {
                applied.dirs.push(dir.clone());
            }
            if let Version::One = version {
                applied.v1.insert(controller, dir.clone());
            }
        }
        applied
    }

    /// Whether containers need a cgroup of version 2: for a controller that version 1 lacks, or to
    /// be counted outside of the daemon's service.
    fn needs_unified(&self) -> bool {
        self.service.is_some() || Controller::ALL.iter().any(|c| !self.dirs.v1.contains_key(c))
    }

    /// Sets the limits of a running container again. They are lost if the controllers of its cgroup
    /// were disabled meanwhile.
    pub(crate) fn restore_limits(&self, applied: &Applied, spec: &ContainerSpec) -> Vec<String> {
        self.change_limits(applied, spec, spec)
    }

    /// Replaces the limits of a running container. Returns those that could not be set.
    pub(crate) fn change_limits(
        &self,
        applied: &Applied,
        old: &ContainerSpec,
        new: &ContainerSpec,
    ) -> Vec<String> {
        let mut failed = Applied::default();
        for controller in Controller::LIMITING {
            if wanted(controller, old).or(wanted(controller, new)).is_none() {
                continue;
            }
            let Some((dir, version)) = applied.dir(controller) else {
                failed.report_missing(controller, new, &missing().to_string());
                continue;
            };
            if dir.parent() == self.dirs.v2.as_deref() {
                // If this fails, so does the next step.
                let _ = self.enable(controller);
            }
            if let Err((file, error)) = set(dir, version, controller, new) {
                failed.report_missing(controller, new, &format!("{file}: {error}"));
                // Ends a change early, so that there is less to undo.
                if old != new {
                    break;
                }
            }
        }
        failed.missing
    }

    /// Moves a running container that has no cpuset of version 1 into one.
    pub(crate) fn add_cpuset(&self, id: &ContainerId, applied: &mut Applied) -> io::Result<()> {
        let dir = self.dirs.below(&group(id)).v1.remove(&Controller::Cpuset);
        let Some(dir) = dir.filter(|dir| !applied.dirs.contains(dir)) else { return Ok(()) };
        make(&dir)?;
        // The second round finds the processes that were started during the first.
        for pid in (0..2).flat_map(|_| applied.processes()) {
            // Fails for a process that has exited.
            let _ = fs::write(dir.join("cgroup.procs"), pid.to_string());
        }
        applied.dirs.push(dir.clone());
        applied.v1.insert(Controller::Cpuset, dir);
        Ok(())
    }

    /// Enables a controller for the cgroups of version 2 in `self.dirs`.
    fn enable(&self, controller: Controller) -> io::Result<()> {
        let Some(parent) = &self.dirs.v2 else { return Err(missing()) };
        let Some(controller) = controller.unified_name() else { return Ok(()) };
        if self.service.is_some() {
            let top = self.top.v2.as_deref().ok_or_else(missing)?;
            enable(top, controller)?;
        }
        match enable(parent, controller) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                self.vacate(parent)?;
                enable(parent, controller)
            }
            other => other,
        }
    }

    /// Moves the daemon out of its own cgroup, whose children are to have controllers. In a
    /// container, where all processes are in the topmost visible cgroup, all of them move.
    fn vacate(&self, own: &Path) -> io::Result<()> {
        let leaf = own.join(DAEMON_LEAF);
        make(&leaf)?;
        if self.top.v2.as_deref() == Some(own) {
            move_all(&[own.to_owned()], &[leaf])
        } else {
            fs::write(leaf.join("cgroup.procs"), std::process::id().to_string())
        }
    }

    /// Returns the cgroups of shims, in the hierarchies where shims must leave the daemon's cgroup.
    fn helpers(&self) -> Vec<PathBuf> {
        if self.service.is_some() {
            self.dirs.below(HELPERS).all()
        } else {
            let v2 = self.dirs.v2.iter().filter(|_| self.needs_unified());
            v2.map(|dir| dir.join(HELPERS)).collect()
        }
    }

    /// Moves a process that outlives the daemon out of the daemon's cgroup.
    pub fn hold(&self, pid: i32) {
        for dir in self.helpers() {
            let moved =
                make(&dir).and_then(|()| fs::write(dir.join("cgroup.procs"), pid.to_string()));
            if let Err(error) = moved {
                tracing::debug!(pid, group = %dir.display(), %error, "failed to move the process out of the daemon's cgroup");
            }
        }
    }

    /// Moves processes that an earlier daemon has left in the service's cgroup.
    pub(crate) fn clear_service(&self) {
        let Some(own) = self.service.as_ref().and_then(|service| service.v2.as_ref()) else {
            return;
        };
        let old = own.join(DAEMON_LEAF);
        processes(&old).into_iter().for_each(|pid| self.hold(pid));
        // Fails if it does not exist, or still has a process that could not be moved.
        let _ = fs::remove_dir(old);
    }

    /// Removes unused cgroups, after the given process has left them.
    pub fn remove_unused(&self, ended: Option<i32>) {
        let until = Instant::now() + REMOVE_DEADLINE;
        for dir in self.helpers() {
            while ended.is_some_and(|pid| processes(&dir).contains(&pid)) && Instant::now() < until
            {
                std::thread::sleep(REMOVE_POLL);
            }
            // Fails if other processes are in it.
            let _ = fs::remove_dir(dir);
        }
        if self.service.is_some() {
            for dir in self.dirs.all() {
                // Fails if other containers are in it.
                let _ = fs::remove_dir(dir);
            }
        }
    }
}

fn group(id: &ContainerId) -> String {
    format!("weft-{id}")
}

fn name(run_dir: &Path) -> String {
    if run_dir == Path::new(RUN_DIR) {
        return NAME.to_owned();
    }
    let hash = Sha256::digest(run_dir.as_os_str().as_encoded_bytes());
    let hash: String = hash.iter().take(4).map(|byte| format!("{byte:02x}")).collect();
    format!("{NAME}-{hash}")
}

fn missing() -> io::Error {
    io::Error::other("controller not available")
}

/// Creates a cgroup and its parent, which another process may remove while it is empty.
fn make(dir: &Path) -> io::Result<()> {
    let mut made = Ok(());
    for _ in 0..TRIES {
        made = fs::create_dir_all(dir).and_then(|()| cpuset::inherit(dir));
        if !made.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            break;
        }
    }
    made
}

/// Enables a controller for the children of a cgroup of version 2.
fn enable(parent: &Path, controller: &str) -> io::Result<()> {
    let has = |file: &str| -> io::Result<bool> {
        let text = fs::read_to_string(parent.join(file))?;
        Ok(text.split_whitespace().any(|name| name == controller))
    };
    if has("cgroup.subtree_control")? {
        return Ok(());
    }
    if !has("cgroup.controllers")? {
        return Err(missing());
    }
    fs::write(parent.join("cgroup.subtree_control"), format!("+{controller}"))
}

pub(super) fn processes(dir: &Path) -> Vec<i32> {
    let text = fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
    // 0 stands for a process outside of this pid namespace.
    text.lines().filter_map(|line| line.parse().ok()).filter(|pid| *pid > 0).collect()
}

/// Moves all processes out of some cgroups, including those started meanwhile.
fn move_all(from: &[PathBuf], to: &[PathBuf]) -> io::Result<()> {
    let until = Instant::now() + MOVE_DEADLINE;
    loop {
        let pids: BTreeSet<i32> = from.iter().flat_map(|dir| processes(dir)).collect();
        if pids.is_empty() {
            return Ok(());
        }
        if Instant::now() > until {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        for (pid, dir) in pids.iter().flat_map(|pid| to.iter().map(move |dir| (pid, dir))) {
            // Fails for a process that has exited; others are tried again in the next round.
            let _ = fs::write(dir.join("cgroup.procs"), pid.to_string());
        }
    }
}

#[cfg(test)]
mod tests;
