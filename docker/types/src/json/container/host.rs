//! The settings of a container that concern its host.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};
use weft_proto::v1;

use super::{bindings, mounts, run_specs};
use crate::json::{container::options, mount, object};

/// Default size of `/dev/shm` in bytes.
const SHM_SIZE: u64 = 64 << 20;
/// Label of volumes that were created without a name.
const ANONYMOUS: &str = "com.docker.volume.anonymous";

pub(super) fn host_config(container: &v1::Container) -> Value {
    let limits = container.limits.unwrap_or_default();
    let (run, spec) = run_specs(container);
    let network_mode = match run.network_mode.as_str() {
        "" => container.networks.first().map_or("none", |network| &network.network_name),
        mode => mode,
    };
    let (restart, most) = match run.restart.split_once(':') {
        Some((policy, most)) => (policy, most.parse().unwrap_or(0)),
        None if run.restart.is_empty() => ("no", 0u32),
        None => (run.restart.as_str(), 0),
    };
    let is_long = is_long(container);
    let (long, short): (Vec<_>, Vec<_>) = spec.mounts.iter().partition(|mount| is_long(mount));
    // As in Docker, the volumes of `-v /path` are listed in `Config`.
    let is_bind = |mount: &&v1::Mount| mount.r#type != "tmpfs" && !is_anonymous(mount);
    let binds = short.iter().copied().filter(is_bind).map(|mount| {
        let mode = match (mount.read_only, mount.propagation.is_empty()) {
            (false, true) => "",
            (true, true) => ":ro",
            (false, false) => ":rslave",
            (true, false) => ":ro,rslave",
        };
        format!("{}:{}{mode}", mount.source, mount.target)
    });
    let tmpfs: Map<String, Value> = short
        .iter()
        .filter(|mount| mount.r#type == "tmpfs")
        .map(|mount| (mount.target.clone(), Value::String(tmpfs_options(mount))))
        .collect();
    let mut config = json!({
        "Binds": binds.collect::<Vec<_>>(),
        "Mounts": long.into_iter().map(long_mount).collect::<Vec<_>>(),
        "NetworkMode": network_mode,
        "PortBindings": requested_ports(container, &run),
        "RestartPolicy": {"Name": restart, "MaximumRetryCount": most},
        "AutoRemove": run.auto_remove,
        "CapAdd": spec.cap_add,
        "CapDrop": spec.cap_drop,
        "Dns": spec.dns,
        "DnsOptions": spec.dns_options,
        "DnsSearch": spec.dns_search,
        "ExtraHosts": spec.hosts,
        "Links": run.links,
        "Privileged": spec.privileged,
        "PublishAllPorts": run.publish_all,
        "ReadonlyRootfs": spec.read_only,
        "SecurityOpt": security_options(&spec),
        "Sysctls": object(&spec.sysctls),
        "Tmpfs": tmpfs,
        "Init": spec.init,
        "Memory": limits.memory_bytes,
        "NanoCpus": limits.nano_cpus,
        "PidsLimit": limits.pids,
        "GroupAdd": spec.groups,
        "ShmSize": if spec.shm_size == 0 { SHM_SIZE } else { spec.shm_size },
        "Ulimits": spec.ulimits.iter().map(crate::json::process::Ulimit::new).collect::<Vec<_>>(),
        "Devices": spec.devices.iter().map(|device| self::device(device)).collect::<Vec<_>>(),
        "VolumesFrom": run.volumes_from,
    });
    for (name, value) in options::host_config(&spec).into_iter().chain(fixed()) {
        config[name] = value;
    }
    config
}

/// Returns the fields for Docker's options that Weft does not have: programs expect them to exist.
fn fixed() -> impl Iterator<Item = (&'static str, Value)> {
    let groups = [
        (
            "ContainerIDFile VolumeDriver Cgroup CgroupParent UTSMode Isolation CpusetMems",
            json!(""),
        ),
        ("BlkioWeight CpuRealtimePeriod CpuRealtimeRuntime CpuCount CpuPercent", json!(0)),
        ("BlkioWeightDevice BlkioDeviceReadBps BlkioDeviceWriteBps", json!([])),
        ("BlkioDeviceReadIOps BlkioDeviceWriteIOps", json!([])),
        ("DeviceCgroupRules MemorySwappiness OomKillDisable", Value::Null),
        ("CgroupnsMode", json!("private")),
    ];
    groups
        .into_iter()
        .flat_map(|(names, value)| names.split(' ').map(move |name| (name, value.clone())))
}

/// Returns a test of whether a mount was given with `--mount`. Services have no other syntax.
fn is_long(container: &v1::Container) -> impl Fn(&v1::Mount) -> bool + '_ {
    let targets = container.run.as_ref().map(|run| BTreeSet::from_iter(&run.long_mounts));
    move |mount: &v1::Mount| match &targets {
        Some(targets) => targets.contains(&mount.target),
        None => !is_anonymous(mount),
    }
}

/// Formats a mount as it was given, without the name that the node chose for a volume.
fn long_mount(mount: &v1::Mount) -> Value {
    let mut given = mount.clone();
    if given.volume_labels.remove(ANONYMOUS).is_some() {
        given.source.clear();
    }
    mount::Mount::complete(&given).into()
}

fn is_anonymous(mount: &v1::Mount) -> bool {
    mount.r#type == "volume"
        && (mount.source.is_empty() || mount.volume_labels.contains_key(ANONYMOUS))
}

/// Returns the paths of anonymous volumes, which Compose carries over to a replacement.
pub(super) fn anonymous_volumes(container: &v1::Container) -> Option<Map<String, Value>> {
    let is_long = is_long(container);
    let anonymous = mounts(container).iter().filter(|mount| is_anonymous(mount) && !is_long(mount));
    let paths: Map<_, _> = anonymous.map(|mount| (mount.target.clone(), json!({}))).collect();
    (!paths.is_empty()).then_some(paths)
}

/// Formats a device given as `HOST[:CONTAINER[:rwm]]`.
fn device(text: &str) -> Value {
    let mut parts = text.split(':');
    let host = parts.next().unwrap_or_default();
    json!({
        "PathOnHost": host,
        "PathInContainer": parts.next().unwrap_or(host),
        "CgroupPermissions": parts.next().unwrap_or("rwm"),
    })
}

/// Formats the options like `--security-opt`; null if there are none, as in Docker.
fn security_options(spec: &v1::ContainerSpec) -> Value {
    let profile = format!("seccomp={}", spec.seccomp_profile);
    let apparmor = format!("apparmor={}", spec.apparmor_profile);
    let options = [
        (apparmor.as_str(), !spec.apparmor_profile.is_empty()),
        ("no-new-privileges", spec.no_new_privileges),
        ("seccomp=unconfined", spec.seccomp_unconfined),
        (profile.as_str(), !spec.seccomp_profile.is_empty()),
        ("systempaths=unconfined", spec.system_paths_unconfined),
    ];
    let set: Vec<_> = options.iter().filter(|(_, set)| *set).map(|(option, _)| *option).collect();
    if set.is_empty() { Value::Null } else { set.into() }
}

/// Returns the requested port bindings by container port. Automatically assigned host ports are
/// empty, as in Docker. For tasks, returns the actual bindings.
fn requested_ports(container: &v1::Container, run: &v1::RunSpec) -> Map<String, Value> {
    if container.run.is_none() {
        return bindings(container);
    }
    let mut by_port: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for port in &run.publish {
        let protocol = if port.protocol.is_empty() { "tcp" } else { &port.protocol };
        let last = port.container_port_end.max(port.container_port);
        for (offset, number) in (0..).zip(port.container_port..=last) {
            let host = match (port.host_port, port.host_port_end.max(port.host_port)) {
                (0, _) => String::new(),
                (first, end) if first != end && last == port.container_port => {
                    format!("{first}-{end}")
                }
                // Ranges of equal length are mapped one to one.
                (first, _) => (first + offset).to_string(),
            };
            let binding = json!({"HostIp": port.host_ip, "HostPort": host});
            by_port.entry(format!("{number}/{protocol}")).or_default().push(binding);
        }
    }
    by_port.into_iter().map(|(key, bindings)| (key, Value::Array(bindings))).collect()
}

fn tmpfs_options(mount: &v1::Mount) -> String {
    let size = (mount.tmpfs_size > 0).then(|| format!("size={}", mount.tmpfs_size));
    let mode = (mount.tmpfs_mode > 0).then(|| format!("mode={:o}", mount.tmpfs_mode));
    size.into_iter().chain(mode).chain(mount.tmpfs_options.clone()).collect::<Vec<_>>().join(",")
}

/// Formats the mounts. The directories of volumes are not known here.
pub(super) fn mount_points(container: &v1::Container) -> Value {
    let mounts = mounts(container).iter().map(|mount| {
        let mut value = json!({
            "Type": mount.r#type,
            "Source": mount.source,
            "Destination": mount.target,
            "Mode": if mount.read_only { "ro" } else { "" },
            "RW": !mount.read_only,
            "Propagation": if mount.r#type == "bind" { "rprivate" } else { "" },
        });
        if !mount.propagation.is_empty() {
            value["Propagation"] = mount.propagation.clone().into();
        }
        if mount.r#type == "volume" {
            value["Name"] = mount.source.clone().into();
            value["Driver"] = "local".into();
        }
        value
    });
    mounts.collect()
}
