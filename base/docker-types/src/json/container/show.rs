//! Converts the spec of a container to Docker's settings.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use weft_model::spec::LogDriver;
use weft_proto::v1;

use super::settings::{
    Cgroup, Config, Device, DeviceRequest, Fixed, HostConfig, Limits, LogConfig, PortBinding,
    RestartPolicy, Set,
};
use crate::{
    json::{
        mount::Mount,
        process::{HealthConfig, Ulimit},
    },
    read::Ordered,
    values::run::RUNTIME,
};

/// Default size of `/dev/shm` in bytes.
const SHM_SIZE: u64 = 64 << 20;
/// Label of volumes that were created without a name.
const ANONYMOUS: &str = "com.docker.volume.anonymous";

/// Returns the settings as they were given. The container of a task has no `run`.
pub fn settings(spec: v1::ContainerSpec, run: Option<&v1::RunSpec>) -> (Config, HostConfig) {
    // No `..`, so that a new option does not compile until it has a place here.
    let v1::ContainerSpec {
        image,
        args,
        env,
        hostname,
        labels,
        mounts,
        hosts,
        dns,
        dns_search,
        dns_options,
        stop_grace_period,
        limits,
        workdir,
        user,
        stop_signal,
        tty,
        open_stdin,
        cap_add,
        cap_drop,
        privileged,
        sysctls,
        read_only,
        init,
        health,
        no_new_privileges,
        seccomp_unconfined,
        entrypoint,
        shm_size,
        ulimits,
        devices,
        groups,
        cgroup,
        log,
        pid_mode,
        ipc_mode,
        gpus,
        oom_score_adj,
        system_paths_unconfined,
        seccomp_profile,
        apparmor_profile,
        // `inspect` shows it as false, like no choice.
        init_declined: _,
        addresses: _,
        network_of: _,
        one_off: _,
        // The node chooses it.
        image_id: _,
        // Only services have these.
        image_pin: _,
        secrets: _,
        configs: _,
    } = spec;
    let is_long = is_long(run);
    let volumes = anonymous_volumes(&mounts, run);
    let (long, short): (Vec<_>, Vec<_>) = mounts.into_iter().partition(|mount| is_long(mount));
    let (tmpfs, others): (Vec<_>, Vec<_>) = short.iter().partition(|it| it.r#type == "tmpfs");
    let run = run.cloned().unwrap_or_default();
    let config = Config {
        hostname,
        user,
        attach_stdin: open_stdin,
        attach_stdout: true,
        attach_stderr: true,
        stdin_once: open_stdin,
        domain_name: String::new(),
        volumes,
        on_build: (),
        stop_timeout: stop_grace_period.map(|grace| grace.seconds.unsigned_abs()),
        tty,
        open_stdin,
        env,
        cmd: args,
        entrypoint: Some(entrypoint).filter(|words| !words.is_empty()),
        image,
        working_dir: workdir,
        labels,
        exposed_ports: set(run.expose),
        stop_signal: if stop_signal == 0 { String::new() } else { stop_signal.to_string() },
        healthcheck: health.as_ref().map(HealthConfig::new),
    };
    let security = [
        (!apparmor_profile.is_empty()).then(|| format!("apparmor={apparmor_profile}")),
        no_new_privileges.then(|| "no-new-privileges".into()),
        seccomp_unconfined.then(|| "seccomp=unconfined".into()),
        (!seccomp_profile.is_empty()).then(|| format!("seccomp={seccomp_profile}")),
        system_paths_unconfined.then(|| "systempaths=unconfined".into()),
    ];
    let security = Vec::from_iter(security.into_iter().flatten());
    let limits = Limits::new(limits.unwrap_or_default());
    let host_config = HostConfig {
        // As in Docker, the volumes of `-v /path` are listed in `Config`.
        binds: others.into_iter().filter(|mount| !is_anonymous(mount)).map(bind).collect(),
        mounts: long.into_iter().map(long_mount).collect(),
        network_mode: run.network_mode,
        port_bindings: by_port(run.publish.iter().flat_map(requested_ports)),
        restart_policy: restart_policy(&run.restart),
        auto_remove: run.auto_remove,
        cap_add,
        cap_drop,
        dns,
        dns_options,
        dns_search,
        extra_hosts: hosts,
        links: run.links,
        privileged,
        publish_all_ports: run.publish_all,
        readonly_rootfs: read_only,
        security_opt: Some(security).filter(|options| !options.is_empty()),
        sysctls,
        tmpfs: Ordered(tmpfs.iter().map(|it| (it.target.clone(), tmpfs_options(it))).collect()),
        init: Some(init),
        cgroup: self::cgroup(cgroup.unwrap_or_default(), limits.memory),
        limits,
        group_add: groups,
        shm_size: if shm_size == 0 { SHM_SIZE } else { shm_size },
        ulimits: ulimits.iter().map(Ulimit::new).collect(),
        devices: devices.iter().map(|text| device(text)).collect(),
        volumes_from: run.volumes_from,
        log_config: Some(log_config(log.unwrap_or_default())),
        pid_mode,
        ipc_mode: if ipc_mode.is_empty() { "private".into() } else { ipc_mode },
        device_requests: (!gpus.is_empty()).then(|| vec![gpu_request(gpus)]),
        oom_score_adj,
        fixed: Fixed {
            userns_mode: "".into(),
            runtime: RUNTIME.into(),
            isolation: "".into(),
            cgroupns_mode: "private".into(),
            ..Fixed::default()
        },
    };
    (config, host_config)
}

pub(super) fn set(members: impl IntoIterator<Item = String>) -> Set {
    members.into_iter().map(|member| (member, Value::Object(Set::new()))).collect()
}

/// Returns a test of whether a mount was given with `--mount`. Services have no other syntax.
fn is_long(run: Option<&v1::RunSpec>) -> impl Fn(&v1::Mount) -> bool + '_ {
    let targets = run.map(|run| BTreeSet::from_iter(&run.long_mounts));
    move |mount: &v1::Mount| match &targets {
        Some(targets) => targets.contains(&mount.target),
        None => !is_anonymous(mount),
    }
}

/// Returns whether a mount is of a volume that the user has given no name.
pub fn is_anonymous(mount: &v1::Mount) -> bool {
    mount.r#type == "volume"
        && (mount.source.is_empty() || mount.volume_labels.contains_key(ANONYMOUS))
}

pub(super) fn anonymous_volumes(mounts: &[v1::Mount], run: Option<&v1::RunSpec>) -> Option<Set> {
    let is_long = is_long(run);
    let anonymous = mounts.iter().filter(|mount| is_anonymous(mount) && !is_long(mount));
    Some(set(anonymous.map(|mount| mount.target.clone()))).filter(|paths| !paths.is_empty())
}

/// Formats a mount as it was given, without the name that the node chose for a volume.
fn long_mount(mut mount: v1::Mount) -> Mount {
    if mount.volume_labels.remove(ANONYMOUS).is_some() {
        mount.source.clear();
    }
    Mount::complete(&mount)
}

fn bind(mount: &v1::Mount) -> String {
    let is_slave = !mount.propagation.is_empty();
    let all = [(mount.read_only, "ro"), (is_slave, "rslave"), (mount.volume_nocopy, "nocopy")];
    let options =
        Vec::from_iter(all.into_iter().filter_map(|(is_set, word)| is_set.then_some(word)));
    let colon = if options.is_empty() { "" } else { ":" };
    format!("{}:{}{colon}{}", mount.source, mount.target, options.join(","))
}

fn tmpfs_options(mount: &v1::Mount) -> String {
    let size = (mount.tmpfs_size > 0).then(|| format!("size={}", mount.tmpfs_size));
    let mode = (mount.tmpfs_mode > 0).then(|| format!("mode={:o}", mount.tmpfs_mode));
    let access = mount.read_only.then(|| "ro".to_owned());
    let options = [access, size, mode].into_iter().flatten().chain(mount.tmpfs_options.clone());
    options.collect::<Vec<_>>().join(",")
}

/// Groups bindings by their container ports.
pub(super) fn by_port(
    bindings: impl Iterator<Item = (String, PortBinding)>,
) -> Ordered<Vec<PortBinding>> {
    let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
    bindings.for_each(|(port, binding)| all.entry(port).or_default().push(binding));
    Ordered(all.into_iter().collect())
}

/// Returns a binding for each container port. Automatically assigned host ports are empty, as in
/// Docker.
fn requested_ports(port: &v1::PortSpec) -> impl Iterator<Item = (String, PortBinding)> {
    let protocol = if port.protocol.is_empty() { "tcp" } else { &port.protocol };
    let last = port.container_port_end.max(port.container_port);
    (0..).zip(port.container_port..=last).map(move |(offset, number)| {
        let host_port = match (port.host_port, port.host_port_end.max(port.host_port)) {
            (0, _) => String::new(),
            (first, end) if first != end && last == port.container_port => format!("{first}-{end}"),
            // Ranges of equal length are mapped one to one.
            (first, _) => (first + offset).to_string(),
        };
        (format!("{number}/{protocol}"), PortBinding { host_ip: port.host_ip.clone(), host_port })
    })
}

fn restart_policy(policy: &str) -> RestartPolicy {
    let (name, count) = match policy.split_once(':') {
        Some((name, count)) => (name, count.parse().unwrap_or(0)),
        None if policy.is_empty() => ("no", 0),
        None => (policy, 0),
    };
    RestartPolicy { name: name.into(), maximum_retry_count: count }
}

/// Converts a limit to Docker's type for it.
fn signed(limit: u64) -> i64 {
    limit.try_into().unwrap_or(i64::MAX)
}

impl Limits {
    pub(super) fn new(v1::Limits { memory_bytes, nano_cpus, pids }: v1::Limits) -> Self {
        Self { memory: memory_bytes, nano_cpus, pids_limit: Some(signed(pids)) }
    }
}

fn cgroup(options: v1::CgroupOptions, memory: u64) -> Cgroup {
    let v1::CgroupOptions {
        cpu_shares,
        cpu_quota,
        cpu_period,
        cpuset_cpus,
        memory_swap,
        memory_reservation,
    } = options;
    let memory_swap = if memory_swap == 0 { signed(memory.saturating_mul(2)) } else { memory_swap };
    let cpu_quota = signed(cpu_quota);
    Cgroup { memory_swap, memory_reservation, cpu_shares, cpu_quota, cpu_period, cpuset_cpus }
}

fn log_config(v1::LogConfig { driver, options }: v1::LogConfig) -> LogConfig {
    let driver = if driver.is_empty() { LogDriver::default().word().into() } else { driver };
    LogConfig { driver, options }
}

/// Formats a device given as `HOST[:CONTAINER[:rwm]]`.
fn device(text: &str) -> Device {
    let mut parts = text.split(':');
    let host = parts.next().unwrap_or_default();
    Device {
        on_host: host.into(),
        in_container: parts.next().unwrap_or(host).into(),
        permissions: parts.next().unwrap_or("rwm").into(),
    }
}

fn gpu_request(gpus: Vec<String>) -> DeviceRequest {
    let (count, ids) = if gpus == ["all"] { (-1, None) } else { (0, Some(gpus)) };
    DeviceRequest { driver: String::new(), count, ids, capabilities: vec![vec!["gpu"]].into() }
}
