//! Converts the requests that create and update a container. The daemon checks the values.

use std::time::Duration;

use serde_json::Value;
use weft_proto::v1;

use super::settings::{
    Cgroup, Config, Device, DeviceRequest, Fixed, HostConfig, Limits, LogConfig, PortBinding,
    RestartPolicy, Set,
};
use crate::{
    json::{
        endpoint::Endpoint,
        mount::Mount,
        process::{HealthConfig, Ulimit},
    },
    objects,
    protobuf::duration,
    read::Ordered,
    report::{Report, is_zero},
    values::{
        self,
        run::{RUNTIME, SecurityOpt},
    },
};

objects! {
    pub struct Create: Read {
        "" config: Config [flatten],
        "HostConfig" host_config: HostConfig,
        "NetworkingConfig" networking_config: NetworkingConfig,
        "NetworkDisabled" network_disabled: bool,
        "MacAddress" mac_address: String,
        "Shell" shell: Value,
        /// For builders.
        "ArgsEscaped" args_escaped: bool [ignored],
        /// Repeats the URL.
        "name" name: String [ignored],
    }

    pub struct NetworkingConfig: Read {
        "EndpointsConfig" endpoints: Ordered<Endpoint>,
    }

    pub struct Update: Read {
        "" limits: Limits [flatten],
        "" cgroup: Cgroup [flatten],
        "RestartPolicy" restart_policy: RestartPolicy,
    }
}

impl Create {
    pub fn into_proto(self, report: &mut Report) -> v1::RunSpec {
        if !is_zero(&self.shell) {
            report.warn("Shell", "health checks use /bin/sh");
        }
        let mut run = spec(self.config, self.host_config, report);
        let endpoints = self.networking_config.endpoints.0.into_iter().map(|(name, endpoint)| {
            let convert = |report: &mut Report| {
                report.within(&name, |report| endpoint.into_proto(network_name(&name), report))
            };
            report.within("NetworkingConfig.EndpointsConfig", convert)
        });
        run.networks = endpoints.collect();
        if self.network_disabled {
            run.network_mode = "none".into();
        }
        settle_networks(&mut run, self.mac_address, report);
        run
    }
}

impl Update {
    /// The caller names the container.
    pub fn into_proto(self) -> v1::UpdateContainerRequest {
        v1::UpdateContainerRequest {
            unlimited_pids: self.limits.pids_limit.is_some_and(|pids| pids <= 0),
            unlimited_cpu: self.cgroup.cpu_quota < 0,
            limits: Some(limits(self.limits)),
            cgroup: Some(cgroup(self.cgroup)),
            restart: restart(self.restart_policy),
            container: String::new(),
            request_id: String::new(),
        }
    }
}

/// No `..` here, so that a new option or key does not compile until it has a place.
fn spec(config: Config, host_config: HostConfig, report: &mut Report) -> v1::RunSpec {
    let Config {
        hostname,
        user,
        volumes,
        stop_timeout,
        tty,
        open_stdin,
        env,
        cmd,
        entrypoint,
        image,
        working_dir,
        labels,
        exposed_ports,
        stop_signal,
        healthcheck,
        attach_stdin: _,
        attach_stdout: _,
        attach_stderr: _,
        stdin_once: _,
        domain_name: _,
        on_build: (),
    } = config;
    let HostConfig {
        binds,
        mounts,
        network_mode,
        port_bindings,
        restart_policy,
        auto_remove,
        cap_add,
        cap_drop,
        dns,
        dns_options,
        dns_search,
        extra_hosts,
        links,
        privileged,
        publish_all_ports,
        readonly_rootfs,
        security_opt,
        sysctls,
        tmpfs,
        init,
        limits,
        group_add,
        shm_size,
        ulimits,
        devices,
        volumes_from,
        log_config,
        cgroup,
        pid_mode,
        ipc_mode,
        device_requests,
        oom_score_adj,
        fixed,
    } = host_config;
    let stop_signal = report.parsed("StopSignal", &stop_signal, values::signal).unwrap_or(0);
    report.within("HostConfig", |report| {
        check(&fixed, report);
        let publish = report.within("PortBindings", |report| ports(port_bindings, report));
        let links = report.each("Links", &links, values::run::link);
        let hosts = report.each("ExtraHosts", &extra_hosts, values::run::add_host);
        let driver = report.parsed("VolumeDriver", &fixed.volume_driver, values::mount::plugin);
        let driver = driver.unwrap_or_default();
        let long_mounts = mounts.iter().map(|mount| mount.target.clone()).collect();
        let mut mounts = all_mounts(&binds, mounts, tmpfs, &driver, report);
        add_volumes(&mut mounts, volumes.unwrap_or_default(), &driver);
        let (devices, gpus) = all_devices(devices, device_requests.unwrap_or_default(), report);
        let security = Security::new(&security_opt.unwrap_or_default(), &fixed, report);
        let mut container = v1::ContainerSpec {
            image,
            // An empty list removes the image's entrypoint, like an empty word.
            entrypoint: match entrypoint {
                Some(words) if words.is_empty() => vec![String::new()],
                words => words.unwrap_or_default(),
            },
            args: cmd,
            env,
            hostname,
            labels,
            workdir: working_dir,
            user,
            tty,
            open_stdin,
            stop_signal,
            stop_grace_period: stop_timeout.map(Duration::from_secs).map(duration),
            health: healthcheck.and_then(HealthConfig::into_proto),
            hosts,
            dns,
            dns_search,
            dns_options,
            mounts,
            shm_size,
            init: init == Some(true),
            init_declined: init == Some(false),
            addresses: Vec::new(),
            network_of: String::new(),
            one_off: String::new(),
            ulimits: ulimits.into_iter().map(Ulimit::into_proto).collect(),
            oom_score_adj,
            log: log_config.map(|LogConfig { driver, options }| v1::LogConfig { driver, options }),
            limits: Some(self::limits(limits)),
            cgroup: Some(self::cgroup(cgroup)),
            devices,
            gpus,
            privileged,
            cap_add,
            cap_drop,
            groups: group_add,
            read_only: readonly_rootfs,
            sysctls,
            pid_mode,
            ipc_mode,
            no_new_privileges: security.no_new_privileges,
            seccomp_unconfined: security.seccomp_unconfined,
            system_paths_unconfined: security.system_paths_unconfined,
            seccomp_profile: security.seccomp_profile,
            apparmor_profile: security.apparmor_profile,
            image_id: String::new(),
            image_pin: None,
            secrets: Vec::new(),
            configs: Vec::new(),
        };
        values::mount::set_image_driver(&mut container, &driver);
        v1::RunSpec {
            name: String::new(),
            container: Some(container),
            network_mode,
            networks: Vec::new(),
            publish,
            publish_all: publish_all_ports,
            expose: exposed_ports.keys().cloned().collect(),
            restart: restart(restart_policy),
            auto_remove,
            links,
            volumes_from,
            long_mounts,
        }
    })
}

fn check(fixed: &Fixed, report: &mut Report) {
    report.only("Isolation", &fixed.isolation, "default");
    report.only("UsernsMode", &fixed.userns_mode, "host");
    report.only("CgroupnsMode", &fixed.cgroupns_mode, "private");
    report.only("Runtime", &fixed.runtime, RUNTIME);
    if fixed.memory_swappiness.is_some_and(|value| value >= 0) {
        report.warn("MemorySwappiness", "the setting of the host applies");
    }
}

fn restart(RestartPolicy { name, maximum_retry_count: count }: RestartPolicy) -> String {
    if count == 0 { name } else { format!("{name}:{count}") }
}

fn limits(Limits { memory, nano_cpus, pids_limit }: Limits) -> v1::Limits {
    let pids = pids_limit.and_then(|pids| pids.try_into().ok()).unwrap_or(0);
    v1::Limits { memory_bytes: memory, nano_cpus, pids }
}

fn cgroup(cgroup: Cgroup) -> v1::CgroupOptions {
    let Cgroup { memory_swap, memory_reservation, cpu_shares, cpu_quota, cpu_period, cpuset_cpus } =
        cgroup;
    let cpu_quota = cpu_quota.try_into().unwrap_or(0);
    v1::CgroupOptions {
        cpu_shares,
        cpu_quota,
        cpu_period,
        cpuset_cpus,
        memory_swap,
        memory_reservation,
    }
}

fn ports(by_port: Ordered<Vec<PortBinding>>, report: &mut Report) -> Vec<v1::PortSpec> {
    let mut all = Vec::new();
    for (port, bindings) in by_port.0 {
        all.extend(report.list(&port, bindings, |PortBinding { host_ip, host_port }, report| {
            let host = if host_port == "0" { "" } else { &host_port };
            let spec = report.check("HostPort", values::run::publish(&format!("{host}:{port}")));
            v1::PortSpec { host_ip, ..spec.unwrap_or_default() }
        }));
    }
    all
}

fn all_mounts(
    binds: &[String],
    long: Vec<Mount>,
    Ordered(mut tmpfs): Ordered<String>,
    driver: &str,
    report: &mut Report,
) -> Vec<v1::Mount> {
    let mut mounts = report.each("Binds", binds, |bind| match bind.starts_with('.') {
        // The client's working directory is not known here.
        true => Err("the source must be an absolute path or the name of a volume".into()),
        false => values::mount::volume(bind),
    });
    values::mount::set_driver(&mut mounts, driver);
    mounts.extend(report.list("Mounts", long, Mount::into_proto));
    tmpfs.sort();
    for (target, options) in tmpfs {
        mounts.extend(report.check("Tmpfs", values::mount::tmpfs(&format!("{target}:{options}"))));
    }
    mounts
}

/// Adds an anonymous volume at each path that has no mount.
fn add_volumes(mounts: &mut Vec<v1::Mount>, paths: Set, driver: &str) {
    for (target, _) in paths {
        let path = target.trim_end_matches('/');
        if !mounts.iter().any(|mount| mount.target.trim_end_matches('/') == path) {
            let (r#type, volume_driver) = ("volume".into(), driver.into());
            mounts.push(v1::Mount { r#type, target, volume_driver, ..Default::default() });
        }
    }
}

/// Returns the devices and the GPUs.
fn all_devices(
    devices: Vec<Device>,
    requests: Vec<DeviceRequest>,
    report: &mut Report,
) -> (Vec<String>, Vec<String>) {
    let text = |Device { on_host, in_container, permissions }| {
        let target = if in_container.is_empty() { &on_host } else { &in_container };
        format!("{on_host}:{target}:{}", if permissions.is_empty() { "rwm" } else { &permissions })
    };
    let (mut devices, mut gpus) = (Vec::from_iter(devices.into_iter().map(text)), Vec::new());
    report.list("DeviceRequests", requests, |request, report| {
        let DeviceRequest { driver, count, ids, capabilities } = request;
        if driver == "cdi" {
            report.unsupported("Count", count);
            report.unsupported("Capabilities", capabilities);
            return devices.extend(ids.unwrap_or_default());
        }
        report.only("Capabilities", &capabilities, vec![vec!["gpu"]]);
        gpus.extend(ids.unwrap_or_default());
        match count {
            ..0 => gpus.push("all".into()),
            count => gpus.extend((0..count).map(|index| index.to_string())),
        }
    });
    (devices, gpus)
}

#[derive(Default)]
struct Security {
    no_new_privileges: bool,
    seccomp_unconfined: bool,
    system_paths_unconfined: bool,
    seccomp_profile: String,
    apparmor_profile: String,
}

impl Security {
    fn new(options: &[String], fixed: &Fixed, report: &mut Report) -> Self {
        let mut security = Self::default();
        // Clients turn `systempaths=unconfined` into two empty lists.
        match [fixed.masked_paths.as_deref(), fixed.readonly_paths.as_deref()] {
            [None, None] => {}
            [Some([]), Some([])] => security.system_paths_unconfined = true,
            _ => report.refuse("MaskedPaths", "with ReadonlyPaths, it must be missing or empty"),
        }
        for option in report.each("SecurityOpt", options, values::run::security_opt) {
            match option {
                SecurityOpt::NoNewPrivileges(set) => security.no_new_privileges = set,
                SecurityOpt::SeccompUnconfined(set) => security.seccomp_unconfined = set,
                SecurityOpt::SystemPathsUnconfined => security.system_paths_unconfined = true,
                // The client has replaced the name of the file by its content.
                SecurityOpt::SeccompProfile(json) => match json.parse::<Value>() {
                    Ok(profile) => security.seccomp_profile = profile.to_string(),
                    Err(why) => report.refuse("SecurityOpt", &format!("seccomp profile: {why}")),
                },
                SecurityOpt::AppArmor(profile) => security.apparmor_profile = profile,
                SecurityOpt::Given => {}
            }
        }
        security
    }
}

fn network_name(name: &str) -> &str {
    if matches!(name, "" | "default") { "bridge" } else { name }
}

/// Keeps either the network mode, or the networks with that of the mode first.
fn settle_networks(run: &mut v1::RunSpec, mac_address: String, report: &mut Report) {
    let mode = std::mem::take(&mut run.network_mode);
    let first = network_name(&mode);
    let plain = v1::EndpointSpec { network: first.to_owned(), ..Default::default() };
    if matches!(first, "host" | "none") || first.starts_with("container:") {
        if run.networks.iter().any(|endpoint| *endpoint != plain) {
            let reason = format!("cannot be combined with network mode {first}");
            report.refuse("NetworkingConfig", &reason);
        }
        report.unsupported("MacAddress", mac_address);
        if !first.starts_with("container:") && (run.publish_all || !run.publish.is_empty()) {
            report.warn("HostConfig.PortBindings", &format!("the network mode is {first}"));
            (run.publish, run.publish_all) = (Vec::new(), false);
        }
        (run.network_mode, run.networks) = (plain.network, Vec::new());
        return;
    }
    // As in Docker, endpoints take precedence: the mode may be the ID of one of their networks.
    if run.networks.is_empty() {
        run.networks.push(plain);
    }
    run.networks.sort_by_key(|endpoint| endpoint.network != first);
    if let Some(mac) = report.parsed("MacAddress", &mac_address, values::run::mac) {
        run.networks[0].mac_address = mac;
    }
}
