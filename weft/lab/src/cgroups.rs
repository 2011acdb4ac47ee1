//! The cgroups of a lab. A daemon creates those of its containers below its own, so every process
//! that outlives a daemon is found here.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::{AccessFlags, Pid, access},
};

use crate::{
    error::{About as _, Error, Result},
    process::wait_for,
};

/// Time in which killed processes must end. One with much memory or many mounts takes seconds.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(30);

/// A cgroup with the same name in every hierarchy of the machine, of which version 2 has one.
#[derive(Debug, Clone)]
pub struct Cgroups {
    dirs: Vec<PathBuf>,
}

impl Cgroups {
    /// Chooses the directories of a new cgroup, so that they can be saved before they exist.
    pub fn planned(name: &str) -> Self {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let all = hierarchies(&read("/proc/self/mountinfo"), &read("/proc/self/cgroup"));
        // In version 2, the children of a cgroup with processes get no controllers.
        let has_controllers = |top: &Path| {
            fs::read_to_string(top.join("cgroup.controllers")).is_ok_and(|it| it.contains("memory"))
        };
        let is_writable = |dir: &Path| access(dir, AccessFlags::W_OK).is_ok();
        let parents = all
            .into_iter()
            .map(|(top, own)| if has_controllers(&top) && is_writable(&top) { top } else { own });
        Self { dirs: parents.filter(|dir| is_writable(dir)).map(|dir| dir.join(name)).collect() }
    }

    pub fn found(dirs: Vec<PathBuf>) -> Self {
        Self { dirs }
    }

    /// Refers to a child, which need not exist.
    pub fn child(&self, name: &str) -> Self {
        Self { dirs: self.dirs.iter().map(|dir| dir.join(name)).collect() }
    }

    /// Creates the cgroup, if it is missing.
    pub fn create(self) -> Result<Self> {
        if self.dirs.is_empty() {
            let hint =
                "a lab finds its processes by their cgroup; in a container, add --privileged";
            return Err(Error::new("/sys/fs/cgroup", "no cgroup can be created").hint(hint));
        }
        self.dirs.iter().try_for_each(|dir| create(dir).about(dir.display()))?;
        Ok(self)
    }

    pub fn dirs(&self) -> &[PathBuf] {
        &self.dirs
    }

    /// Moves this process into the cgroup.
    pub fn join(&self) -> Result {
        let join = |dir: &PathBuf| fs::write(dir.join("cgroup.procs"), "0").about(dir.display());
        self.dirs.iter().try_for_each(join)
    }

    /// Returns these cgroups and all their descendants, children first.
    pub fn below(&self) -> Vec<PathBuf> {
        let mut found = Vec::new();
        self.dirs.iter().for_each(|dir| collect(dir, &mut found));
        found
    }

    /// Returns the processes in these cgroups and all their descendants.
    pub fn processes(&self) -> Vec<i32> {
        let pids: BTreeSet<i32> = self.below().iter().flat_map(|dir| members(dir)).collect();
        pids.into_iter().collect()
    }

    /// Returns the process whose ID is in a file, if it still runs in this cgroup.
    pub(crate) fn process_of(&self, file: &Path) -> Option<u32> {
        let pid: i32 = fs::read_to_string(file).ok()?.parse().ok()?;
        let first = Self { dirs: vec![self.dirs.first()?.clone()] };
        first.processes().contains(&pid).then_some(pid.cast_unsigned())
    }

    /// Kills all processes, and removes the cgroups.
    pub fn remove(&self) -> Result {
        let is_gone = || {
            let pids = self.processes();
            // As in a power failure, no process sees the end of another.
            signal(&pids, Signal::SIGSTOP);
            signal(&pids, Signal::SIGKILL);
            for dir in self.below() {
                // Paused containers die only when they are thawed. Only one hierarchy has the file.
                let _ = fs::write(dir.join("freezer.state"), "THAWED");
                // A cgroup stays busy for a moment after its last process has ended.
                let _ = fs::remove_dir(dir);
            }
            self.dirs.iter().all(|dir| !dir.exists())
        };
        if wait_for(REMOVE_TIMEOUT, is_gone) {
            return Ok(());
        }
        let left = self.below().pop().unwrap_or_default();
        Err(Error::new(left.display(), format!("processes do not end: {:?}", self.processes())))
    }
}

pub(crate) fn signal(pids: &[i32], signal: Signal) {
    for pid in pids {
        // The process may have ended.
        let _ = kill(Pid::from_raw(*pid), signal);
    }
}

fn members(dir: &Path) -> Vec<i32> {
    let text = fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
    // 0 stands for a process outside of this pid namespace.
    text.lines().filter_map(|line| line.parse().ok()).filter(|pid| *pid > 0).collect()
}

fn create(dir: &Path) -> io::Result<()> {
    match fs::create_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
        other => other?,
    }
    // A new cpuset of version 1 accepts no process until it has CPUs and memory.
    if dir.join("cpuset.effective_cpus").exists() {
        for file in ["cpuset.cpus", "cpuset.mems"] {
            fs::write(dir.join(file), fs::read(dir.with_file_name(file))?)?;
        }
    }
    let offered = fs::read_to_string(dir.with_file_name("cgroup.controllers")).unwrap_or_default();
    let used = ["cpu", "cpuset", "io", "memory", "pids"];
    for controller in offered.split_whitespace().filter(|name| used.contains(name)) {
        // Without a controller, a daemon warns about the limits that it cannot set.
        let _ = fs::write(dir.with_file_name("cgroup.subtree_control"), format!("+{controller}"));
    }
    Ok(())
}

fn collect(dir: &Path, found: &mut Vec<PathBuf>) {
    let Ok(entries) = fs::read_dir(dir) else { return };
    for entry in entries.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            collect(&entry.path(), found);
        }
    }
    found.push(dir.to_owned());
}

/// Returns the topmost and the own cgroup in each hierarchy, from the texts of /proc/self.
fn hierarchies(mountinfo: &str, cgroup: &str) -> Vec<(PathBuf, PathBuf)> {
    let of_line = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        mountinfo.lines().find_map(|mount| {
            let (left, right) = mount.split_once(" - ")?;
            let mut fields = left.split(' ').skip(3);
            let (root, top) = (fields.next()?, Path::new(fields.next()?));
            let options = Vec::from_iter(right.rsplit(' ').next()?.split(','));
            let fits = match right.split(' ').next()? {
                "cgroup2" => controllers.is_empty(),
                "cgroup" => controllers.split(',').all(|name| options.contains(&name)),
                _ => false,
            };
            let inside = Path::new(path).strip_prefix(root).ok().filter(|_| fits)?;
            Some((top.to_owned(), top.iter().chain(inside).collect()))
        })
    };
    cgroup.lines().filter_map(of_line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mounted_hierarchy_is_found_once() {
        let mounts = "1 0 0:1 / / rw - ext4 /dev/vda rw\n\
            2 1 0:2 /box /c/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct\n\
            3 1 0:3 / /c/unified rw shared:4 - cgroup2 cgroup2 rw\n\
            4 1 0:3 / /again rw - cgroup2 cgroup2 rw";
        let found = hierarchies(mounts, "3:pids:/\n2:cpu,cpuacct:/box/a\n0::/b\n");
        let expected = [("/c/cpu,cpuacct", "/c/cpu,cpuacct/a"), ("/c/unified", "/c/unified/b")];
        assert_eq!(found, expected.map(|(top, own)| (top.into(), own.into())));
    }
}
