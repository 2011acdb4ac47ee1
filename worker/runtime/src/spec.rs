//! The OCI bundle of a container: Docker's mounts, masked and read-only paths. It has no network
//! namespace, since the container inherits that of its shim.

use std::path::{Path, PathBuf};

use libcontainer::oci_spec::runtime::{
    Linux, LinuxNamespace, Mount as BundleMount, Process, Root, Spec,
};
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

/// Returns the contents of `config.json`. `hidden` are paths of the image with Weft's own keys and
/// state.
pub(crate) fn spec(
    config: &ContainerConfig,
    layout: &Layout,
    applied: &Applied,
    hidden: &[PathBuf],
    devices: &[Device],
    namespaces: Vec<LinuxNamespace>,
) -> Spec {
    // Settings of the network are made in the shim's namespace, which the library mistakes for the
    // host's.
    let sysctls =
        config.spec.sysctls.clone().into_iter().filter(|(name, _)| !name.starts_with("net."));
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
    // The library's defaults would add privileges and limits, which the helper sets itself.
    let mut linux = Linux::default();
    linux
        .set_resources(None)
        .set_namespaces(Some(namespaces))
        .set_sysctl(Some(sysctls.collect()))
        .set_masked_paths(Some(masked))
        .set_readonly_paths(Some(read_only.iter().map(|path| (*path).to_owned()).collect()))
        .set_devices(Some(devices));
    // The process is root in /. The helper switches to the user after all mounts, and sets the
    // ulimits last, so that small ones do not hinder the library.
    let mut process = Process::default();
    process
        .set_capabilities(None)
        .set_no_new_privileges(None)
        .set_rlimits(Some(Vec::new()))
        .set_args(Some(config.spec.command()))
        .set_env(Some(config.effective_env()))
        // The container must not inherit the shim's score.
        .set_oom_score_adj(Some(config.spec.oom_score_adj));
    let mut root = Root::default();
    root.set_path(layout.root()).set_readonly(Some(config.spec.read_only));
    let mut spec = Spec::default();
    spec.set_version("1.0.2".to_owned())
        .set_annotations(None)
        .set_hostname(Some(config.effective_hostname().to_owned()))
        .set_root(Some(root))
        .set_process(Some(process))
        .set_mounts(Some(mounts))
        .set_linux(Some(linux));
    spec
}

fn mount(kind: &str, source: &Path, target: &Path, options: &[&str]) -> BundleMount {
    let mut mount = BundleMount::default();
    mount
        .set_typ(Some(kind.to_owned()))
        .set_source(Some(source.to_owned()))
        .set_destination(target.to_owned())
        .set_options(Some(options.iter().map(|option| (*option).to_owned()).collect()));
    mount
}

fn fs(kind: &str, target: &Path, options: &[&str]) -> BundleMount {
    mount(kind, Path::new(kind), target, options)
}

fn bind(source: &Path, target: &Path, options: &[&str]) -> BundleMount {
    mount("bind", source, target, options)
}

/// Returns the kernel's file systems, followed by the user's mounts.
fn mounts(config: &ContainerConfig, layout: &Layout, applied: &Applied) -> Vec<BundleMount> {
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
pub(super) fn own_mounts(config: &ContainerConfig, layout: &Layout) -> Vec<BundleMount> {
    let mut out = Vec::new();
    let access = if config.spec.read_only { "ro" } else { "rw" };
    for file in ["resolv.conf", "hosts", "hostname"] {
        let target = Path::new("/etc").join(file);
        out.push(bind(&layout.etc(file), &target, &["bind", access, "nosuid", "nodev"]));
    }
    for (index, usage) in config.spec.secrets.iter().enumerate() {
        let target = PathBuf::from(usage.path());
        out.push(bind(
            &secrets::source(layout, index),
            &target,
            &["bind", "ro", "nosuid", "nodev"],
        ));
    }
    let volumes = Volumes::new(layout.node_state());
    for (position, mount) in
        config.cdi.mounts.iter().enumerate().chain(config.spec.mounts.iter().enumerate())
    {
        let propagation = if is_slave(mount) { "rslave" } else { "rprivate" };
        let target = PathBuf::from(mount.target());
        let bind = |source: &Path, access: &Access| {
            let access = match access {
                Access::ReadOnly => "rro",
                Access::ReadWrite => "rw",
            };
            bind(source, &target, &["rbind", propagation, access])
        };
        out.push(match mount {
            Mount::Bind { source, access, .. } => bind(Path::new(source), access),
            Mount::Volume { subpath, access, .. } if !subpath.is_empty() => {
                bind(&layout.subpath(position), access)
            }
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
        });
    }
    // A stable sort: on the same path, the user's mount covers ours.
    out.sort_by_key(|mount| mount.destination().components().count());
    out
}

fn bound_devices(devices: &[Device]) -> impl Iterator<Item = BundleMount> {
    let bound = devices.iter().filter(|device| device.needs_mount());
    bound.map(|device| bind(&device.source, &device.path, &["bind"]))
}

/// Returns the mounts that a user's option can break, after the kernel's file systems that they are
/// in.
pub(super) fn suspects(
    config: &ContainerConfig,
    layout: &Layout,
    devices: &[Device],
) -> Vec<BundleMount> {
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
    fn bundle_has_none_of_the_librarys_defaults() {
        let id = ContainerId::new("c").unwrap();
        let layout = Layout::new(Path::new("/run"), Path::new("/state"), &id);
        let mut config = ContainerConfig::new(id, Image::Rootfs("/".into()), vec!["true".into()]);
        config.spec.privileged = true;
        let mut spec = spec(&config, &layout, &Applied::default(), &[], &[], Vec::new());
        let expected = serde_json::json!({
            "ociVersion": "1.0.2", "hostname": "c",
            "root": { "path": layout.root(), "readonly": false },
            "process": {
                "terminal": false, "user": { "uid": 0, "gid": 0 }, "cwd": "/", "args": ["true"],
                "env": config.effective_env(), "rlimits": [], "oomScoreAdj": 0,
            },
            "linux": {
                "sysctl": {}, "namespaces": [], "devices": [], "maskedPaths": [], "readonlyPaths": [],
            },
        });
        assert_eq!(serde_json::to_value(spec.set_mounts(None)).unwrap(), expected);
    }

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
            sharing: Default::default(),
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
            .map(|it| {
                format!(
                    "{} {}",
                    it.destination().display(),
                    it.source().as_ref().unwrap().display()
                )
            })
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
