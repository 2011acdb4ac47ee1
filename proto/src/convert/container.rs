//! Conversion of container specs.

use std::time::Duration;

use weft_model::secret::SecretKind;
use weft_model::spec::{
    Access, CgroupOptions, ContainerSpec, Field, Health, HealthTest, Invalid, Limits, LogConfig,
    LogDriver, Missing, Mount, Namespace, Propagation, SCOPE_LABEL, Ulimit, VolumeScope,
};

use super::{secret, value};
use crate::v1;

/// Converts a spec to its message.
pub fn spec(spec: &ContainerSpec) -> v1::ContainerSpec {
    v1::ContainerSpec {
        image: spec.image.clone(),
        image_pin: super::pin::pin(spec),
        args: spec.args.clone(),
        env: spec.env.clone(),
        hostname: match spec.hostname_template.is_empty() {
            true => spec.hostname.clone(),
            false => spec.hostname_template.clone(),
        },
        labels: value::map(spec.labels.clone()),
        mounts: spec.mounts.iter().map(mount).collect(),
        secrets: secret::references(&spec.secrets, SecretKind::Secret),
        configs: secret::references(&spec.secrets, SecretKind::Config),
        hosts: hosts(spec),
        dns: spec.dns.iter().map(ToString::to_string).collect(),
        dns_search: spec.dns_search.clone(),
        dns_options: spec.dns_options.clone(),
        stop_grace_period: Some(value::duration(spec.stop_grace)),
        limits: Some(v1::Limits {
            memory_bytes: spec.limits.memory,
            nano_cpus: spec.limits.nano_cpus,
            pids: spec.limits.pids,
        }),
        workdir: spec.workdir.clone(),
        user: spec.user.clone(),
        // Signal numbers in the model are small and positive.
        stop_signal: spec.stop_signal.and_then(|n| u32::try_from(n).ok()).unwrap_or_default(),
        tty: spec.tty,
        open_stdin: spec.open_stdin,
        cap_add: spec.cap_add.clone(),
        cap_drop: spec.cap_drop.clone(),
        privileged: spec.privileged,
        sysctls: value::map(spec.sysctls.clone()),
        read_only: spec.read_only,
        init: spec.init,
        init_declined: spec.init_declined,
        health: spec.health.as_ref().map(health),
        no_new_privileges: spec.no_new_privileges,
        seccomp_unconfined: spec.seccomp_unconfined,
        entrypoint: spec.entrypoint.clone(),
        shm_size: spec.shm_size,
        cgroup: (spec.cgroup != CgroupOptions::default()).then(|| cgroup(&spec.cgroup)),
        log: (spec.log != LogConfig::default()).then(|| log(&spec.log)),
        pid_mode: spec.pid.to_string(),
        ipc_mode: spec.ipc.to_string(),
        gpus: spec.gpus.clone(),
        oom_score_adj: spec.oom_score_adj,
        system_paths_unconfined: spec.system_paths_unconfined,
        seccomp_profile: spec.seccomp_profile.clone(),
        apparmor_profile: spec.apparmor_profile.clone(),
        ulimits: spec.ulimits.iter().map(ulimit).collect(),
        devices: spec.devices.clone(),
        groups: spec.groups.clone(),
        image_id: spec.image_id.clone(),
    }
}

/// Parses a spec from its message.
///
/// # Errors
/// The first field that cannot be parsed. The model checks the allowed values.
pub fn spec_of(wire: &v1::ContainerSpec) -> Result<ContainerSpec, Invalid> {
    let mut spec = ContainerSpec::new(&wire.image, &[]);
    if let Some(grace) = value::span(Field::StopGracePeriod, wire.stop_grace_period.as_ref())? {
        spec.stop_grace = grace;
    }
    if let Some(limits) = &wire.limits {
        spec.limits =
            Limits { memory: limits.memory_bytes, nano_cpus: limits.nano_cpus, pids: limits.pids };
    }
    spec.args.clone_from(&wire.args);
    spec.env.clone_from(&wire.env);
    spec.hostname.clone_from(&wire.hostname);
    spec.labels = value::map(wire.labels.clone());
    spec.mounts = wire.mounts.iter().map(mount_of).collect::<Result<_, _>>()?;
    spec.secrets = secret::uses_of(wire);
    for line in &wire.hosts {
        match line.strip_suffix(HOST_GATEWAY) {
            Some(name) => spec.host_gateway.push(name.to_owned()),
            None => spec.hosts.push(host_of(line)?),
        }
    }
    let servers = wire.dns.iter();
    spec.dns = servers.map(|text| value::address(Field::Dns, text)).collect::<Result<_, _>>()?;
    spec.dns_search.clone_from(&wire.dns_search);
    spec.dns_options.clone_from(&wire.dns_options);
    spec.workdir.clone_from(&wire.workdir);
    spec.user.clone_from(&wire.user);
    spec.stop_signal = signal_of(wire.stop_signal)?;
    (spec.tty, spec.open_stdin) = (wire.tty, wire.open_stdin);
    spec.cap_add.clone_from(&wire.cap_add);
    spec.cap_drop.clone_from(&wire.cap_drop);
    (spec.privileged, spec.read_only, spec.init) = (wire.privileged, wire.read_only, wire.init);
    spec.init_declined = wire.init_declined && !wire.init;
    spec.sysctls = value::map(wire.sysctls.clone());
    spec.health = wire.health.as_ref().map(health_of).transpose()?;
    spec.no_new_privileges = wire.no_new_privileges;
    spec.seccomp_unconfined = wire.seccomp_unconfined;
    spec.entrypoint.clone_from(&wire.entrypoint);
    spec.shm_size = wire.shm_size;
    spec.cgroup = wire.cgroup.as_ref().map(cgroup_of).unwrap_or_default();
    spec.log = wire.log.as_ref().map(log_of).transpose()?.unwrap_or_default();
    spec.pid = Namespace::parse(Field::Pid, &wire.pid_mode)?;
    spec.ipc = Namespace::parse(Field::Ipc, &wire.ipc_mode)?;
    spec.gpus.clone_from(&wire.gpus);
    spec.oom_score_adj = wire.oom_score_adj;
    spec.system_paths_unconfined = wire.system_paths_unconfined;
    spec.seccomp_profile.clone_from(&wire.seccomp_profile);
    spec.apparmor_profile.clone_from(&wire.apparmor_profile);
    spec.ulimits = wire.ulimits.iter().map(ulimit_of).collect();
    spec.devices.clone_from(&wire.devices);
    spec.groups.clone_from(&wire.groups);
    Ok(spec)
}

fn cgroup(options: &CgroupOptions) -> v1::CgroupOptions {
    v1::CgroupOptions {
        cpu_shares: options.cpu_shares,
        cpu_quota: options.cpu_quota,
        cpu_period: options.cpu_period,
        cpuset_cpus: options.cpuset_cpus.clone(),
        memory_swap: options.memory_swap,
        memory_reservation: options.memory_reservation,
    }
}

fn cgroup_of(wire: &v1::CgroupOptions) -> CgroupOptions {
    CgroupOptions {
        cpu_shares: wire.cpu_shares,
        cpu_quota: wire.cpu_quota,
        cpu_period: wire.cpu_period,
        cpuset_cpus: wire.cpuset_cpus.clone(),
        memory_swap: wire.memory_swap,
        memory_reservation: wire.memory_reservation,
    }
}

fn log(log: &LogConfig) -> v1::LogConfig {
    let driver = log.driver.map_or("", LogDriver::word).to_owned();
    v1::LogConfig { driver, options: log.options.clone() }
}

fn log_of(wire: &v1::LogConfig) -> Result<LogConfig, Invalid> {
    let driver = value::optional(&wire.driver, str::parse)?;
    Ok(LogConfig { driver, options: wire.options.clone() })
}

fn propagation_of(text: &str) -> Result<Propagation, Invalid> {
    match text {
        "" | "private" | "rprivate" => Ok(Propagation::Private),
        "slave" | "rslave" => Ok(Propagation::Slave),
        _ => Err(Invalid::new(Field::MountPropagation, text, "must be rprivate or rslave")),
    }
}

fn signal_of(number: u32) -> Result<Option<i32>, Invalid> {
    match i32::try_from(number) {
        Ok(0) => Ok(None),
        Ok(number) => Ok(Some(number)),
        Err(_) => Err(Invalid::new(Field::StopSignal, number, "must be the number of a signal")),
    }
}

fn health(health: &Health) -> v1::Health {
    v1::Health {
        test: health.test.words(),
        interval: Some(value::duration(health.interval)),
        timeout: Some(value::duration(health.timeout)),
        start_period: Some(value::duration(health.start_period)),
        start_interval: (!health.start_interval.is_zero())
            .then(|| value::duration(health.start_interval)),
        retries: health.retries,
    }
}

fn health_of(wire: &v1::Health) -> Result<Health, Invalid> {
    let Some(test) = HealthTest::from_words(&wire.test) else {
        let reason = "must be NONE, CMD and a command, or CMD-SHELL and one line";
        return Err(Invalid::new(Field::HealthCmd, wire.test.join(" "), reason));
    };
    let span = |field: Field, wire: Option<&prost_types::Duration>| {
        Ok::<Duration, Invalid>(value::span(field, wire)?.unwrap_or_default())
    };
    Ok(Health {
        test,
        interval: span(Field::HealthInterval, wire.interval.as_ref())?,
        timeout: span(Field::HealthTimeout, wire.timeout.as_ref())?,
        start_period: span(Field::HealthStartPeriod, wire.start_period.as_ref())?,
        start_interval: span(Field::HealthStartInterval, wire.start_interval.as_ref())?,
        retries: wire.retries,
    })
}

fn ulimit(ulimit: &Ulimit) -> v1::Ulimit {
    v1::Ulimit { name: ulimit.name.clone(), soft: ulimit.soft, hard: ulimit.hard }
}

/// Parses a limit from its message.
pub fn ulimit_of(wire: &v1::Ulimit) -> Ulimit {
    Ulimit { name: wire.name.to_ascii_lowercase(), soft: wire.soft, hard: wire.hard }
}

/// Converts a mount to its message.
pub fn mount(mount: &Mount) -> v1::Mount {
    match mount {
        Mount::Bind { source, target, access, missing, propagation } => v1::Mount {
            r#type: "bind".to_owned(),
            source: source.clone(),
            target: target.clone(),
            read_only: *access == Access::ReadOnly,
            make_source: *missing == Missing::Make,
            propagation: if *propagation == Propagation::Slave { "rslave" } else { "" }.to_owned(),
            ..v1::Mount::default()
        },
        Mount::Tmpfs { target, size, mode, options } => v1::Mount {
            r#type: "tmpfs".to_owned(),
            target: target.clone(),
            tmpfs_size: size.unwrap_or_default(),
            tmpfs_mode: mode.unwrap_or_default(),
            tmpfs_options: options.iter().filter(|it| *it != "ro").cloned().collect(),
            read_only: options.iter().any(|it| it == "ro"),
            ..v1::Mount::default()
        },
        Mount::Volume { name, target, access, nocopy, options, labels, driver, scope } => {
            v1::Mount {
                r#type: "volume".to_owned(),
                source: name.clone(),
                target: target.clone(),
                read_only: *access == Access::ReadOnly,
                volume_nocopy: *nocopy,
                volume_options: value::map(options.clone()),
                volume_labels: value::map(labels.clone()),
                volume_driver: driver.clone(),
                volume_scope: match scope {
                    VolumeScope::Cluster => String::new(),
                    VolumeScope::Node => "node".to_owned(),
                },
                ..v1::Mount::default()
            }
        }
    }
}

fn mount_of(wire: &v1::Mount) -> Result<Mount, Invalid> {
    let target = wire.target.clone();
    let access = if wire.read_only { Access::ReadOnly } else { Access::ReadWrite };
    match wire.r#type.as_str() {
        "bind" => {
            let missing = if wire.make_source { Missing::Make } else { Missing::Refuse };
            let propagation = propagation_of(&wire.propagation)?;
            Ok(Mount::Bind { source: wire.source.clone(), target, access, missing, propagation })
        }
        "tmpfs" if wire.source.is_empty() => Ok(Mount::Tmpfs {
            target,
            size: Some(wire.tmpfs_size).filter(|size| *size > 0),
            mode: Some(wire.tmpfs_mode).filter(|mode| *mode > 0),
            options: wire
                .tmpfs_options
                .iter()
                .cloned()
                .chain(wire.read_only.then(|| "ro".to_owned()))
                .collect(),
        }),
        "tmpfs" => Err(Invalid::new(Field::MountSource, &wire.source, "must be empty for a tmpfs")),
        "volume" => Ok(Mount::Volume {
            name: wire.source.clone(),
            target,
            access,
            nocopy: wire.volume_nocopy,
            options: value::map(wire.volume_options.clone()),
            labels: wire
                .volume_labels
                .clone()
                .into_iter()
                .filter(|(key, _)| key != SCOPE_LABEL)
                .collect(),
            driver: match wire.volume_driver.as_str() {
                "local" => String::new(),
                other => other.to_owned(),
            },
            scope: match wire.volume_labels.get(SCOPE_LABEL).unwrap_or(&wire.volume_scope).as_str()
            {
                "" | "cluster" => VolumeScope::Cluster,
                "node" => VolumeScope::Node,
                other => {
                    return Err(Invalid::new(Field::MountScope, other, "must be cluster or node"));
                }
            },
        }),
        other => Err(Invalid::new(Field::MountType, other, "must be bind, tmpfs or volume")),
    }
}

/// Label that names the driver of the volumes that the image of a new container declares. The
/// container does not keep it.
pub const VOLUME_DRIVER_LABEL: &str = "weft.volume-driver";

/// Suffix that stands for the host's own address in an entry of the hosts file, as in Docker.
pub const HOST_GATEWAY: &str = ":host-gateway";

fn hosts(spec: &ContainerSpec) -> Vec<String> {
    let fixed = spec.hosts.iter().map(|(name, address)| format!("{name}:{address}"));
    fixed.chain(spec.host_gateway.iter().map(|name| format!("{name}{HOST_GATEWAY}"))).collect()
}

fn host_of(line: &str) -> Result<(String, std::net::IpAddr), Invalid> {
    let (name, address) = line
        .split_once(':')
        .ok_or_else(|| Invalid::new(Field::Host, line, "must be NAME:ADDRESS"))?;
    Ok((name.to_owned(), value::address(Field::Host, address)?))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::{collections::BTreeMap, time::Duration};

    fn texts_by_key() -> impl Strategy<Value = BTreeMap<String, String>> {
        prop::collection::btree_map("[a-z]{1,8}", ".{0,8}", 0..3)
    }

    fn any_mount() -> impl Strategy<Value = Mount> {
        let path = "/[a-z]{1,8}";
        prop_oneof![
            (path, path, any::<[bool; 2]>()).prop_map(|(source, target, [read_only, make])| {
                Mount::Bind {
                    source,
                    target,
                    access: if read_only { Access::ReadOnly } else { Access::ReadWrite },
                    missing: if make { Missing::Make } else { Missing::Refuse },
                    propagation: Default::default(),
                }
            }),
            (path, prop::option::of(1..u64::MAX), prop::option::of(1..0o7777_u32)).prop_map(
                |(target, size, mode)| Mount::Tmpfs { target, size, mode, options: Vec::new() }
            ),
            ("[a-z]{0,8}", path, any::<bool>(), texts_by_key(), texts_by_key()).prop_map(
                |(name, target, nocopy, options, labels)| {
                    let access = Access::ReadOnly;
                    let (driver, scope) = match nocopy {
                        true => ("rexray".to_owned(), VolumeScope::Node),
                        false => Default::default(),
                    };
                    Mount::Volume { name, target, access, nocopy, options, labels, driver, scope }
                }
            ),
        ]
    }

    pub(in super::super) fn any_spec() -> impl Strategy<Value = ContainerSpec> {
        let texts = || prop::collection::vec("[ -~]{0,8}", 0..3);
        let address = || any::<[u8; 16]>().prop_map(std::net::IpAddr::from);
        let numbers = (any::<[u64; 3]>(), 0..10_u64.pow(15), any::<[bool; 2]>());
        (
            texts(),
            texts(),
            texts_by_key(),
            prop::collection::vec(any_mount(), 0..3),
            prop::collection::vec(("[a-z]{1,8}", address()), 0..3),
            prop::collection::vec(address(), 0..3),
            texts(),
            numbers,
        )
            .prop_map(
                |(args, env, labels, mounts, hosts, dns, words, (limits, grace, rights))| {
                    let [memory, nano_cpus, pids] = limits;
                    ContainerSpec {
                        args,
                        env,
                        labels,
                        mounts,
                        hosts,
                        dns,
                        dns_search: words.clone(),
                        dns_options: words,
                        hostname: "h".into(),
                        workdir: "/w".into(),
                        stop_grace: Duration::from_nanos(grace),
                        limits: Limits { memory, nano_cpus, pids },
                        no_new_privileges: rights[0],
                        seccomp_unconfined: rights[1],
                        entrypoint: vec!["run".into()],
                        shm_size: memory,
                        cgroup: CgroupOptions {
                            cpu_shares: 1,
                            cpu_quota: 2,
                            cpu_period: 3,
                            cpuset_cpus: "4".into(),
                            memory_swap: 5,
                            memory_reservation: 6,
                        },
                        log: LogConfig {
                            driver: Some(LogDriver::Local),
                            options: [("tag".into(), "t".into())].into(),
                        },
                        pid: Namespace::Host,
                        ipc: Namespace::None,
                        gpus: vec!["all".into()],
                        oom_score_adj: -7,
                        apparmor_profile: "own".into(),
                        ulimits: vec![Ulimit { name: "nofile".into(), soft: 1, hard: -1 }],
                        devices: vec!["/dev/null".into()],
                        groups: vec!["audio".into()],
                        ..ContainerSpec::new("rootfs:/x", &[])
                    }
                },
            )
    }

    proptest! {
        #[test]
        fn spec_is_preserved(given in any_spec()) {
            prop_assert_eq!(spec_of(&spec(&given)), Ok(given));
        }
    }

    #[test]
    fn parse_error_names_the_field() {
        let cases: [(Field, fn(&mut v1::ContainerSpec)); 6] = [
            (Field::HealthCmd, |s| {
                s.health = Some(v1::Health { test: vec!["CMD".into()], ..Default::default() });
            }),
            (Field::MountType, |s| s.mounts = vec![v1::Mount::default()]),
            (Field::MountSource, |s| {
                s.mounts = vec![v1::Mount {
                    r#type: "tmpfs".into(),
                    source: "/x".into(),
                    ..Default::default()
                }];
            }),
            (Field::Host, |s| s.hosts = vec!["name".into()]),
            (Field::Dns, |s| s.dns = vec!["one.one".into()]),
            (Field::StopGracePeriod, |s| {
                s.stop_grace_period = Some(prost_types::Duration { seconds: -1, nanos: 0 });
            }),
        ];
        for (field, spoil) in cases {
            let mut wire = spec(&ContainerSpec::new("rootfs:/x", &["sh"]));
            spoil(&mut wire);
            assert_eq!(spec_of(&wire).unwrap_err().field, field);
        }
    }
}
