//! The OCI bundle of a container: Docker's mounts, masked and read-only paths. It has no network
//! namespace, since the container inherits that of its shim.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use weft_model::spec::{Namespace, Propagation};

use super::cgroup::Applied;
use super::devices::{self, Device};
use super::layout::Layout;
use super::{Access, ContainerConfig, Mount, secrets, user_namespace};
use crate::volumes::Volumes;

/// Paths that a container must not read (moby `oci/defaults.go`).
const MASKED: [&str; 12] = [
    "/proc/asound",
    "/proc/acpi",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
];
const CGROUPS: &str = "/sys/fs/cgroup";
/// Default size of /dev/shm in bytes (Docker's).
const SHM_SIZE: u64 = 64 << 20;
/// Paths that are read-only in a container.
const READ_ONLY: [&str; 6] =
    [CGROUPS, "/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// Returns the text of `config.json`. `hidden` are paths of the image with Weft's own keys and
/// state.
pub(crate) fn spec(
    config: &ContainerConfig,
    layout: &Layout,
    applied: &Applied,
    hidden: &[PathBuf],
    devices: &[Device],
) -> Value {
    // Settings of the network are made in the shim's namespace, which the library mistakes for the
    // host's.
    let sysctls: BTreeMap<_, _> =
        config.spec.sysctls.iter().filter(|(name, _)| !name.starts_with("net.")).collect();
    let hidden = hidden.iter().map(|p| p.display().to_string());
    let (masked, read_only): (&[&str], &[&str]) =
        if config.spec.privileged || config.spec.system_paths_unconfined {
            (&[], &[])
        } else {
            (&MASKED, &READ_ONLY)
        };
    let masked: Vec<String> = masked.iter().map(|p| (*p).to_owned()).chain(hidden).collect();
    let mut mounts = mounts(config, layout, applied);
    mounts.extend(bound_devices(devices));
    let devices: Vec<_> =
        devices.iter().filter(|it| !it.needs_mount()).map(devices::entry).collect();
    json!({
        "ociVersion": "1.0.2",
        "hostname": config.effective_hostname(),
        "root": { "path": layout.root(), "readonly": config.spec.read_only },
        "process": {
            "terminal": false,
            // The helper itself switches to the user and drops privileges, after all mounts.
            "user": { "uid": 0, "gid": 0 },
            "cwd": "/",
            "args": config.spec.command(),
            "env": config.effective_env(),
            // The helper sets them last, so that small ones do not hinder the library.
            "rlimits": [],
            // The container must not inherit the shim's score.
            "oomScoreAdj": config.spec.oom_score_adj,
        },
        "mounts": mounts,
        "linux": {
            "sysctl": sysctls,
            "maskedPaths": masked,
            "readonlyPaths": read_only,
            "devices": devices,
        },
    })
}

fn fs(kind: &str, target: &Path, options: &[&str]) -> Value {
    json!({ "destination": target, "type": kind, "source": kind, "options": options })
}

fn bind(source: &Path, target: &Path, options: &[&str]) -> Value {
    json!({ "destination": target, "type": "bind", "source": source, "options": options })
}

/// Returns the kernel's file systems, followed by the user's mounts.
fn mounts(config: &ContainerConfig, layout: &Layout, applied: &Applied) -> Vec<Value> {
    let at = Path::new;
    let access = if config.spec.privileged { "rw" } else { "ro" };
    let shm_size = if config.spec.shm_size == 0 { SHM_SIZE } else { config.spec.shm_size };
    let shm_size = format!("size={shm_size}");
    let mut out = vec![
        fs("proc", at("/proc"), &["nosuid", "noexec", "nodev"]),
        fs("tmpfs", at("/dev"), &["nosuid", "strictatime", "mode=755", "size=65536k"]),
        fs(
            "devpts",
            at("/dev/pts"),
            &[
                "nosuid",
                "noexec",
                "newinstance",
                "ptmxmode=0666",
                "mode=0620",
                user_namespace::terminal_group(),
            ],
        ),
        fs("sysfs", at("/sys"), &["nosuid", "noexec", "nodev", access]),
        fs("mqueue", at("/dev/mqueue"), &["nosuid", "noexec", "nodev"]),
    ];
    let shm = at("/dev/shm");
    out.extend(match config.spec.ipc {
        Namespace::Own => {
            Some(fs("tmpfs", shm, &["nosuid", "noexec", "nodev", "mode=1777", &shm_size]))
        }
        Namespace::Host => Some(bind(shm, shm, &["rbind"])),
        Namespace::Container(_) => Some(bind(&layout.shm(), shm, &["rbind"])),
        Namespace::None => None,
    });
    if applied.v2.is_some() && applied.v1.is_empty() {
        out.push(fs("cgroup2", at(CGROUPS), &["nosuid", "noexec", "nodev", access]));
    }
    if !applied.v1.is_empty() {
        let options = ["nosuid", "noexec", "nodev", "mode=755", "size=4k"];
        out.push(fs("tmpfs", at(CGROUPS), &options));
    }
    for controller in applied.v1.keys() {
        let target = at(CGROUPS).join(controller.name());
        let options = ["bind", access, "nosuid", "noexec", "nodev"];
        out.push(bind(&layout.cgroup(controller.name()), &target, &options));
    }
    out.extend(own_mounts(config, layout));
    out
}

/// Returns the files in /etc and the user's mounts. Deeper paths come later, so that an outer mount
/// never covers an inner one.
pub(super) fn own_mounts(config: &ContainerConfig, layout: &Layout) -> Vec<Value> {
    let mut out: Vec<(PathBuf, Value)> = Vec::new();
    let access = if config.spec.read_only { "ro" } else { "rw" };
    for file in ["resolv.conf", "hosts", "hostname"] {
        let target = Path::new("/etc").join(file);
        let mount = bind(&layout.etc(file), &target, &["bind", access, "nosuid", "nodev"]);
        out.push((target, mount));
    }
    for (index, usage) in config.spec.secrets.iter().enumerate() {
        let target = PathBuf::from(usage.path());
        let mount =
            bind(&secrets::source(layout, index), &target, &["bind", "ro", "nosuid", "nodev"]);
        out.push((target, mount));
    }
    let volumes = Volumes::new(layout.node_state());
    for mount in config.cdi.mounts.iter().chain(&config.spec.mounts) {
        let propagation = if is_slave(mount) { "rslave" } else { "rprivate" };
        let target = PathBuf::from(mount.target());
        let bind = |source: &Path, access: &Access| {
            let access = match access {
                Access::ReadOnly => "rro",
                Access::ReadWrite => "rw",
            };
            bind(source, &target, &["rbind", propagation, access])
        };
        let value = match mount {
            Mount::Bind { source, access, .. } => bind(Path::new(source), access),
            Mount::Volume { name, access, .. } => bind(&volumes.data(name), access),
            Mount::Tmpfs { size, mode, options: given, .. } => {
                let mode = format!("mode={:o}", mode.unwrap_or(0o1777));
                let size = size.map(|size| format!("size={size}"));
                let defaults = ["nosuid", "noexec", "nodev", &mode];
                let given = given.iter().chain(&size).map(String::as_str);
                // Later options override earlier ones.
                let options: Vec<&str> = defaults.into_iter().chain(given).collect();
                fs("tmpfs", &target, &options)
            }
        };
        out.push((target, value));
    }
    // A stable sort: on the same path, the user's mount covers ours.
    out.sort_by_key(|(target, _)| target.components().count());
    out.into_iter().map(|(_, mount)| mount).collect()
}

fn bound_devices(devices: &[Device]) -> impl Iterator<Item = Value> {
    let bound = devices.iter().filter(|device| device.needs_mount());
    bound.map(|device| bind(&device.source, &device.path, &["bind"]))
}

/// Returns the mounts that a user's option can break, after the kernel's file systems that they are
/// in.
pub(super) fn suspects(
    config: &ContainerConfig,
    layout: &Layout,
    devices: &[Device],
) -> Vec<Value> {
    let is_used =
        |dir: &Path| config.spec.mounts.iter().any(|it| Path::new(it.target()).starts_with(dir));
    let below = [("proc", Path::new("/proc")), ("sysfs", Path::new("/sys"))].into_iter();
    let below = below.filter(|(_, dir)| is_used(dir)).map(|(kind, dir)| fs(kind, dir, &["ro"]));
    below.chain(own_mounts(config, layout)).chain(bound_devices(devices)).collect()
}

/// Whether a mount receives later mounts of the host.
pub(super) fn is_slave(mount: &Mount) -> bool {
    matches!(mount, Mount::Bind { propagation: Propagation::Slave, .. })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ContainerId, Image, Missing};

    #[test]
    fn deeper_mounts_come_later_and_the_users_mounts_last() {
        let id = ContainerId::new("c").expect("an ID");
        let mut config = ContainerConfig::new(id.clone(), Image::Rootfs("/".into()), Vec::new());
        let bind = |target: &str| Mount::Bind {
            source: "/src".into(),
            target: target.into(),
            access: Access::ReadWrite,
            missing: Missing::Refuse,
            propagation: Default::default(),
        };
        config.spec.mounts = ["/app/data/x", "/etc", "/etc/hosts", "/app"].map(bind).into();
        config.spec.mounts.push(Mount::Tmpfs {
            target: "/app/data".into(),
            size: None,
            mode: None,
            options: Vec::new(),
        });
        let layout = Layout::new(Path::new("/run"), Path::new("/state"), &id);
        let order: Vec<String> = own_mounts(&config, &layout)
            .iter()
            .map(|mount| format!("{} {}", mount["destination"], mount["source"]).replace('"', ""))
            .collect();
        assert_eq!(
            order,
            [
                "/etc /src",
                "/app /src",
                "/etc/resolv.conf /state/containers/c/etc/resolv.conf",
                "/etc/hosts /state/containers/c/etc/hosts",
                "/etc/hostname /state/containers/c/etc/hostname",
                "/etc/hosts /src",
                "/app/data tmpfs",
                "/app/data/x /src",
            ]
        );
    }
}
