//! Mounted cgroup hierarchies, and the cgroups of this process in them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::Controller;

/// Leaf cgroup that a daemon on version 2 moves into when its own cgroup has containers below it.
pub(super) const DAEMON_LEAF: &str = "weft-daemon";

/// Directories of one cgroup, one for each hierarchy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Dirs {
    /// Version 1, by controller.
    pub v1: BTreeMap<Controller, PathBuf>,
    /// Hierarchy of version 1 without a controller, in which systemd tracks units.
    pub systemd: Option<PathBuf>,
    pub v2: Option<PathBuf>,
}

impl Dirs {
    /// Returns the directories, sorted and without duplicates.
    pub(super) fn all(&self) -> Vec<PathBuf> {
        let mut all: Vec<PathBuf> =
            self.v1.values().chain(&self.systemd).chain(&self.v2).cloned().collect();
        all.sort();
        all.dedup();
        all
    }

    /// Returns the child cgroup of this name.
    pub(super) fn below(&self, name: &str) -> Self {
        let join = |dir: &PathBuf| dir.join(name);
        Self {
            v1: self.v1.iter().map(|(controller, dir)| (*controller, join(dir))).collect(),
            systemd: self.systemd.as_ref().map(join),
            v2: self.v2.as_ref().map(join),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Mounted {
    /// Topmost visible cgroup.
    pub top: Dirs,
    pub own: Dirs,
    /// A service manager created the daemon's cgroup and will start the next daemon in it.
    pub managed: bool,
}

impl Mounted {
    /// Parses the texts of /proc/self/mountinfo (proc(5)) and /proc/self/cgroup (cgroups(7)).
    pub(super) fn parse(mountinfo: &str, cgroup: &str) -> Self {
        let mut found = Self::default();
        let groups: Vec<(&str, &str)> =
            cgroup.lines().filter_map(|line| line.split_once(':')?.1.split_once(':')).collect();
        for line in mountinfo.lines() {
            let Some((left, right)) = line.split_once(" - ") else { continue };
            let left: Vec<&str> = left.split(' ').collect();
            let right: Vec<&str> = right.split(' ').collect();
            let (Some(root), Some(point)) = (left.get(3), left.get(4)) else { continue };
            let (kind, options) =
                (right.first().copied(), right.last().copied().unwrap_or_default());
            // Cgroup of this process in the hierarchy with these names, unless it is not below the
            // mount.
            let own = |is: &dyn Fn(&str) -> bool| {
                let (_, path) = groups.iter().find(|(names, _)| is(names))?;
                Path::new(path).strip_prefix(root).ok()
            };
            let top = PathBuf::from(point);
            match kind {
                Some("cgroup2") if found.own.v2.is_none() => {
                    let Some(inside) = own(&str::is_empty) else { continue };
                    found.managed |= is_managed(inside);
                    found.own.v2 = Some(below(&top, without_leaf(inside)));
                    found.top.v2 = Some(top);
                }
                Some("cgroup") => {
                    let has = |list: &str, name: &str| list.split(',').any(|n| n == name);
                    for controller in Controller::ALL {
                        let name = controller.name();
                        if !has(options, name) || found.own.v1.contains_key(&controller) {
                            continue;
                        }
                        let Some(inside) = own(&|names| has(names, name)) else { continue };
                        found.own.v1.insert(controller, below(&top, inside));
                        found.top.v1.insert(controller, top.clone());
                    }
                    const TRACKED: &str = "name=systemd";
                    if has(options, TRACKED)
                        && found.own.systemd.is_none()
                        && let Some(inside) = own(&|names| has(names, TRACKED))
                    {
                        found.managed |= is_managed(inside);
                        found.own.systemd = Some(below(&top, inside));
                        found.top.systemd = Some(top);
                    }
                }
                _ => {}
            }
        }
        found
    }
}

/// Joins the paths. Unlike `join`, adds no trailing slash for the topmost cgroup.
fn below(top: &Path, inside: &Path) -> PathBuf {
    top.iter().chain(inside).collect()
}

/// Whether a cgroup, or its parent (systemd's `DelegateSubgroup=`), belongs to a systemd unit or an
/// OpenRC service.
fn is_managed(inside: &Path) -> bool {
    inside.iter().rev().take(2).filter_map(|name| name.to_str()).any(|name| {
        name.ends_with(".service") || name.ends_with(".scope") || name.starts_with("openrc.")
    })
}

/// Returns the parent for the daemon's leaf cgroup, and any other cgroup unchanged.
fn without_leaf(dir: &Path) -> &Path {
    if dir.ends_with(DAEMON_LEAF) { dir.parent().unwrap_or(dir) } else { dir }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HYBRID: &str = "\
1 0 0:1 / / rw - ext4 /dev/vda rw
2 1 0:2 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu
3 1 0:3 / /sys/fs/cgroup/memory rw shared:4 - cgroup cgroup rw,memory
4 1 0:4 / /sys/fs/cgroup/pids,x rw - cgroup cgroup rw,pids
5 1 0:5 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw
6 1 0:6 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,xattr,name=systemd";
    const UNIFIED: &str = "5 1 0:5 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw,nsdelegate";

    fn texts(dirs: &Dirs) -> Vec<String> {
        dirs.all().iter().map(|dir| dir.display().to_string()).collect()
    }

    #[test]
    fn hybrid() {
        let found = Mounted::parse(HYBRID, "8:pids:/\n4:memory:/a/b\n1:cpu:/\n0::/\n");
        let own = [
            "/sys/fs/cgroup/cpu",
            "/sys/fs/cgroup/memory/a/b",
            "/sys/fs/cgroup/pids,x",
            "/sys/fs/cgroup/unified",
        ];
        assert_eq!(texts(&found.own), own);
        assert!(!found.managed);
    }

    #[test]
    fn hybrid_below_systemd() {
        let unit = "/system.slice/weft.service";
        let cgroup = format!("8:pids:{unit}\n4:memory:/\n1:name=systemd:{unit}\n0::{unit}\n");
        let found = Mounted::parse(HYBRID, &cgroup);
        assert!(found.managed);
        let tops = [
            "/sys/fs/cgroup/memory",
            "/sys/fs/cgroup/pids,x",
            "/sys/fs/cgroup/systemd",
            "/sys/fs/cgroup/unified",
        ];
        assert_eq!(texts(&found.top), tops);
    }

    #[test]
    fn unified_from_the_daemons_leaf_cgroup() {
        let found = Mounted::parse(UNIFIED, "0::/lab/n1/weft-daemon\n");
        assert_eq!(found.own.v2, Some("/sys/fs/cgroup/lab/n1".into()));
        assert!(!found.managed);
    }

    #[test]
    fn cgroups_of_service_managers_are_recognized() {
        for (group, managed) in [
            ("/system.slice/weft.service", true),
            ("/system.slice/weft.service/weft-daemon", true),
            ("/system.slice/weft.service/main", true),
            ("/user.slice/user-0.slice/session-3.scope", true),
            ("/openrc.weft", true),
            ("/user.slice/user-0.slice/session-3.scope/lab/n1", false),
            ("/docker/0123", false),
            ("/", false),
        ] {
            let found = Mounted::parse(UNIFIED, &format!("0::{group}\n"));
            assert_eq!(found.managed, managed, "{group}");
        }
    }

    #[test]
    fn partial_mount_is_stripped_and_unrelated_mount_ignored() {
        let mounts = "5 1 0:5 /docker/x /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory";
        let found = Mounted::parse(mounts, "4:memory:/docker/x/y\n");
        assert_eq!(found.own.v1[&Controller::Memory], PathBuf::from("/sys/fs/cgroup/memory/y"));
        assert_eq!(Mounted::parse(mounts, "4:memory:/elsewhere\n"), Mounted::default());
    }
}
