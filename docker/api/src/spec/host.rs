//! A container's `HostConfig`.

use std::collections::BTreeMap;

use weft_docker_types::values::{self, run::SecurityOpt};
use weft_proto::v1;

use super::parts;
use crate::fields::Fields;

/// Returns the driver of the volumes that name none.
pub fn read(
    config: &mut Fields<'_>,
    run: &mut v1::RunSpec,
    container: &mut v1::ContainerSpec,
) -> String {
    // The client writes the file, and resizes the terminal after the start.
    config.skip(&["ContainerIDFile", "ConsoleSize"]);
    config.only("Isolation", "default");
    config.only("UsernsMode", "host");
    config.only("CgroupnsMode", "private");
    config.only("Runtime", weft_docker_types::values::run::RUNTIME);
    if config.optional::<i64>("MemorySwappiness").is_some_and(|value| value >= 0) {
        config.warn("MemorySwappiness", "the setting of the host applies");
    }
    run.restart = restart_policy(config);
    run.auto_remove = config.get("AutoRemove");
    run.publish = config.within("PortBindings", port_bindings);
    run.publish_all = config.get("PublishAllPorts");
    run.links = config.each("Links", values::run::link);
    run.volumes_from = config.words("VolumesFrom");
    container.hosts = config.each("ExtraHosts", values::run::add_host);
    container.dns = config.words("Dns");
    container.dns_search = config.words("DnsSearch");
    container.dns_options = config.words("DnsOptions");
    let volume_driver = config.parsed("VolumeDriver", values::mount::plugin).unwrap_or_default();
    container.mounts = mounts(config, run, &volume_driver);
    container.shm_size = config.get("ShmSize");
    let init = config.optional("Init");
    (container.init, container.init_declined) = (init == Some(true), init == Some(false));
    container.ulimits = config.list("Ulimits", parts::ulimit);
    container.oom_score_adj = config.get("OomScoreAdj");
    container.log = config.object("LogConfig", |log| v1::LogConfig {
        driver: log.text("Type"),
        options: log.get("Config"),
    });
    let resources = resources(config);
    (container.limits, container.cgroup) = (resources.limits, resources.cgroup);
    devices(config, container);
    security(config, container);
    volume_driver
}

pub fn restart_policy(config: &mut Fields<'_>) -> String {
    config.within("RestartPolicy", |policy| {
        match (policy.text("Name"), policy.get("MaximumRetryCount")) {
            (name, 0_u32) => name,
            (name, count) => format!("{name}:{count}"),
        }
    })
}

/// Reads the limits, which are the same for a new container and for an update.
pub fn resources(config: &mut Fields<'_>) -> v1::UpdateContainerRequest {
    let (pids, quota) = (config.optional::<i64>("PidsLimit"), config.get::<i64>("CpuQuota"));
    v1::UpdateContainerRequest {
        limits: Some(v1::Limits {
            memory_bytes: config.get("Memory"),
            nano_cpus: config.get("NanoCpus"),
            pids: pids.and_then(|pids| pids.try_into().ok()).unwrap_or(0),
        }),
        cgroup: Some(v1::CgroupOptions {
            cpu_shares: config.get("CpuShares"),
            cpu_quota: quota.try_into().unwrap_or(0),
            cpu_period: config.get("CpuPeriod"),
            cpuset_cpus: config.text("CpusetCpus"),
            memory_swap: config.get("MemorySwap"),
            memory_reservation: config.get("MemoryReservation"),
        }),
        unlimited_pids: pids.is_some_and(|pids| pids <= 0),
        unlimited_cpu: quota < 0,
        ..Default::default()
    }
}

fn port_bindings(by_port: &mut Fields<'_>) -> Vec<v1::PortSpec> {
    let mut all = Vec::new();
    for port in by_port.keys() {
        all.extend(by_port.list(&port, |binding| {
            let host_ip = binding.text("HostIp");
            let host =
                Some(binding.text("HostPort")).filter(|port| port != "0").unwrap_or_default();
            let spec = binding.check("HostPort", values::run::publish(&format!("{host}:{port}")));
            v1::PortSpec { host_ip, ..spec.unwrap_or_default() }
        }));
    }
    all
}

fn mounts(config: &mut Fields<'_>, run: &mut v1::RunSpec, driver: &str) -> Vec<v1::Mount> {
    let mut mounts = config.each("Binds", |bind| match bind.starts_with('.') {
        // The client's working directory is not known here.
        true => Err("the source must be an absolute path or the name of a volume".into()),
        false => values::mount::volume(bind),
    });
    values::mount::set_driver(&mut mounts, driver);
    let long = config.list("Mounts", parts::mount);
    run.long_mounts = long.iter().map(|mount| mount.target.clone()).collect();
    mounts.extend(long);
    for (target, options) in config.get::<BTreeMap<String, String>>("Tmpfs") {
        mounts.extend(config.check("Tmpfs", values::mount::tmpfs(&format!("{target}:{options}"))));
    }
    mounts
}

fn devices(config: &mut Fields<'_>, container: &mut v1::ContainerSpec) {
    container.devices = config.list("Devices", |device| {
        let host = device.text("PathOnHost");
        let mut or = |key: &str, default: &str| {
            Some(device.text(key)).filter(|text| !text.is_empty()).unwrap_or(default.into())
        };
        format!("{host}:{}:{}", or("PathInContainer", &host), or("CgroupPermissions", "rwm"))
    });
    config.list("DeviceRequests", |request| {
        let ids = request.words("DeviceIDs");
        if request.text("Driver") == "cdi" {
            return container.devices.extend(ids);
        }
        request.only("Capabilities", vec![vec!["gpu"]]);
        container.gpus.extend(ids);
        match request.get::<i8>("Count") {
            ..0 => container.gpus.push("all".into()),
            count => container.gpus.extend((0..count).map(|index| index.to_string())),
        }
    });
}

fn security(config: &mut Fields<'_>, container: &mut v1::ContainerSpec) {
    container.privileged = config.get("Privileged");
    container.cap_add = config.words("CapAdd");
    container.cap_drop = config.words("CapDrop");
    container.groups = config.words("GroupAdd");
    container.read_only = config.get("ReadonlyRootfs");
    container.sysctls = config.get("Sysctls");
    container.pid_mode = config.text("PidMode");
    container.ipc_mode = config.text("IpcMode");
    // Clients turn `systempaths=unconfined` into two empty lists.
    match [config.optional_words("MaskedPaths"), config.optional_words("ReadonlyPaths")] {
        [None, None] => {}
        [Some(masked), Some(read_only)] if masked.is_empty() && read_only.is_empty() => {
            container.system_paths_unconfined = true
        }
        _ => config.refuse("MaskedPaths", "with ReadonlyPaths, it must be missing or empty"),
    }
    for option in config.each("SecurityOpt", values::run::security_opt) {
        match option {
            SecurityOpt::NoNewPrivileges(set) => container.no_new_privileges = set,
            SecurityOpt::SeccompUnconfined(set) => container.seccomp_unconfined = set,
            SecurityOpt::SystemPathsUnconfined => container.system_paths_unconfined = true,
            // The client has replaced the name of the file by its content.
            SecurityOpt::SeccompProfile(json) => {
                match serde_json::from_str::<serde_json::Value>(&json) {
                    Ok(profile) => container.seccomp_profile = profile.to_string(),
                    Err(error) => {
                        config.refuse("SecurityOpt", &format!("seccomp profile: {error}"))
                    }
                }
            }
            SecurityOpt::AppArmor(profile) => container.apparmor_profile = profile,
            SecurityOpt::Given => {}
        }
    }
}
