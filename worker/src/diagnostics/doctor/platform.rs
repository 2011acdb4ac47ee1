//! What containers need from the kernel, apart from networks.

use std::{collections::BTreeSet, fs, path::Path};

use nix::{
    errno::Errno,
    mount::{MsFlags, mount},
};
use weft_worker_runtime::AppArmor;

use super::{Finding, Severity};

/// Oldest supported version of Linux.
const OLDEST: (u32, u32) = (5, 10);
/// First version that mounts overlays in a user namespace.
const USER_OVERLAYS: (u32, u32) = (5, 11);
const CONTROLLERS: [&str; 3] = ["memory", "cpu", "pids"];

/// The version and features of the kernel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Platform {
    /// As printed by `uname -r`.
    pub release: String,
    pub overlayfs: bool,
    pub seccomp: bool,
    pub apparmor: AppArmor,
    pub in_user_namespace: bool,
    /// Common controllers that no mounted cgroup hierarchy has.
    pub missing_controllers: Vec<&'static str>,
}

impl Platform {
    /// Examines the running kernel. A feature that cannot be checked counts as present.
    pub fn read() -> Self {
        let release = nix::sys::utsname::uname().map(|names| names.release().to_owned());
        let status = fs::read_to_string("/proc/self/status").ok();
        let is_root = nix::unistd::geteuid().is_root();
        Self {
            release: release.unwrap_or_default().to_string_lossy().into_owned(),
            overlayfs: has_overlayfs(),
            seccomp: status.is_none_or(|status| status.contains("\nSeccomp:")),
            apparmor: if is_root { AppArmor::prepare() } else { AppArmor::Off },
            in_user_namespace: weft_image::user_namespace::is_inside(),
            missing_controllers: Self::read_missing_controllers(),
        }
    }

    pub fn read_missing_controllers() -> Vec<&'static str> {
        fs::read_to_string("/proc/self/mounts")
            .as_deref()
            .map(missing_controllers)
            .unwrap_or_default()
    }

    /// Logs the faults. None of them stops the daemon: networks work without these features, and
    /// distributions add features to older kernels.
    pub fn log(&self) {
        for Finding { severity, text, why, fix, .. } in self.examine() {
            if severity != Severity::Ok {
                tracing::warn!(why, hint = fix, "{text}");
            }
        }
    }

    pub(super) fn examine(&self) -> Vec<Finding> {
        let (release, mut findings) = (&self.release, Vec::new());
        if version(release).is_some_and(|version| version < OLDEST) {
            let oldest = format!("{}.{}", OLDEST.0, OLDEST.1);
            findings.push(Finding::warning(
                "kernel",
                format!("Linux {release} is older than {oldest}, the oldest supported kernel"),
                "containers and networks may fail to start",
                format!("boot Linux {oldest} or later"),
            ));
        }
        if self.in_user_namespace && version(release).is_some_and(|it| it < USER_OVERLAYS) {
            findings.push(Finding::problem(
                "kernel",
                format!("Linux {release} has no overlayfs for an unprivileged LXC guest"),
                "the root file system of every container needs it",
                "boot the LXC host with Linux 5.11 or later, or use a virtual machine",
            ));
        }
        if !self.overlayfs {
            findings.push(Finding::problem(
                "kernel",
                "overlayfs is not available",
                "the root file system of every container needs it (CONFIG_OVERLAY_FS)",
                "modprobe overlay",
            ));
        }
        if !self.seccomp {
            findings.push(Finding::problem(
                "kernel",
                "seccomp is not available",
                "containers start only with --security-opt seccomp=unconfined",
                "boot a kernel with CONFIG_SECCOMP_FILTER",
            ));
        }
        if !self.missing_controllers.is_empty() {
            findings.push(Finding::warning(
                "kernel",
                format!("cgroup controllers are missing: {}", self.missing_controllers.join(", ")),
                "containers run without the limits that need them",
                "mount -t cgroup2 none /sys/fs/cgroup; if it is mounted, boot with \
                 cgroup_enable=CONTROLLER",
            ));
        }
        if findings.is_empty() {
            let mut text = format!("Linux {release} with overlayfs, cgroups, seccomp");
            if self.in_user_namespace {
                text += ", in a user namespace (an unprivileged LXC guest)";
            }
            findings.push(Finding::ok("kernel", text));
        }
        findings.extend(apparmor(&self.apparmor));
        findings
    }
}

fn apparmor(state: &AppArmor) -> Option<Finding> {
    let fix = match state {
        AppArmor::Off => return None,
        AppArmor::Ready => {
            let text = format!("containers get the profile {}", state.summary());
            return Some(Finding::ok("apparmor", text));
        }
        AppArmor::NoParser => "apt install apparmor, or: zypper install apparmor-parser",
        AppArmor::Refused(_) => "correct this cause and restart the daemon; LXC needs nesting",
    };
    let why = "containers run without a profile, so the host's profiles apply to their programs";
    Some(Finding::warning("apparmor", format!("AppArmor is on, but {}", state.summary()), why, fix))
}

/// Returns the first two numbers of a release such as `5.10.0-28-amd64`.
fn version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

fn has_overlayfs() -> bool {
    let listed = fs::read_to_string("/proc/filesystems").unwrap_or_default();
    // The module is loaded on first use. A mount without layers loads it and then always fails.
    listed.split_whitespace().any(|name| name == "overlay")
        || mount(Some("overlay"), "/proc", Some("overlay"), MsFlags::MS_SILENT, None::<&str>)
            != Err(Errno::ENODEV)
}

/// Finds the controllers in mounts with the format of fstab(5). Version 1 has them as options.
fn missing_controllers(mounts: &str) -> Vec<&'static str> {
    let lists = mounts.lines().filter_map(|line| match line.split(' ').collect::<Vec<_>>()[..] {
        [_, _, "cgroup", options, ..] => Some(options.to_owned()),
        [_, point, "cgroup2", ..] => {
            fs::read_to_string(Path::new(point).join("cgroup.controllers")).ok()
        }
        _ => None,
    });
    let lists: Vec<String> = lists.collect();
    let present: BTreeSet<&str> =
        lists.iter().flat_map(|list| list.split([',', ' ', '\n'])).collect();
    CONTROLLERS.into_iter().filter(|name| !present.contains(name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controllers_of_both_versions_are_found() {
        let unified = tempfile::tempdir().unwrap();
        fs::write(unified.path().join("cgroup.controllers"), "cpuset io pids\n").unwrap();
        let v1 = "cgroup /sys/fs/cgroup/cpu cgroup rw,cpu,cpuacct 0 0\n";
        let v2 = format!("none {} cgroup2 rw,memory_recursiveprot 0 0\n", unified.path().display());
        assert_eq!(missing_controllers(""), CONTROLLERS);
        assert_eq!(missing_controllers(&format!("{v1}{v2}")), ["memory"]);
    }
}
