//! Conversion of container specs.

use std::time::Duration;

use weft_model::secret::SecretKind;
use weft_model::spec::{
    Access, CgroupOptions, ContainerSpec, Field, Health, HealthTest, Invalid, Limits, LogConfig,
    LogDriver, Missing, Mount, Namespace, PathSharing, Propagation, ROOTFS, SCOPE_LABEL,
    SHARED_LABEL, STOP_GRACE, Ulimit, VolumeScope,
};

use super::{secret, value};
use crate::v1;

pub fn spec(spec: &ContainerSpec) -> v1::ContainerSpec {
    let ContainerSpec {
        image,
        image_pin: _,
        args,
        env,
        hostname,
        hostname_template,
        labels,
        mounts,
        secrets,
        hosts,
        host_gateway,
        dns,
        dns_search,
        dns_options,
        stop_grace,
        limits: Limits { memory, nano_cpus, pids },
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
        init_declined,
        addresses,
        network_of,
        one_off,
        detached: _,
        health,
        no_new_privileges,
        seccomp_unconfined,
        entrypoint,
        shm_size,
        cgroup,
        log,
        pid,
        ipc,
        gpus,
        oom_score_adj,
        system_paths_unconfined,
        seccomp_profile,
        apparmor_profile,
        ulimits,
        devices,
        groups,
        image_id,
        // A service shows this as a network.
        host_network: _,
        // Follows from the image.
        by_name: _,
    } = spec.clone();
    let hosts = hosts.iter().map(|(name, address)| format!("{name}:{address}"));
    let gateways = host_gateway.iter().map(|name| format!("{name}{HOST_GATEWAY}"));
    v1::ContainerSpec {
        image,
        image_pin: super::pin::pin(spec),
        args,
        env,
        hostname: if hostname_template.is_empty() { hostname } else { hostname_template },
        labels,
        mounts: mounts.iter().map(mount).collect(),
        secrets: secret::references(&secrets, SecretKind::Secret),
        configs: secret::references(&secrets, SecretKind::Config),
        hosts: hosts.chain(gateways).collect(),
        dns: dns.iter().map(ToString::to_string).collect(),
        dns_search,
        dns_options,
        stop_grace_period: Some(value::duration(stop_grace)),
        limits: Some(v1::Limits { memory_bytes: memory, nano_cpus, pids }),
        workdir,
        user,
        // Signal numbers in the model are small and positive.
        stop_signal: stop_signal.and_then(|n| u32::try_from(n).ok()).unwrap_or_default(),
        tty,
        open_stdin,
        cap_add,
        cap_drop,
        privileged,
        sysctls,
        read_only,
        init,
        init_declined,
        addresses: addresses.iter().map(ToString::to_string).collect(),
        network_of,
        one_off: one_off.map(|id| id.to_string()).unwrap_or_default(),
        health: health.as_ref().map(self::health),
        no_new_privileges,
        seccomp_unconfined,
        entrypoint,
        shm_size,
        cgroup: (cgroup != CgroupOptions::default()).then(|| self::cgroup(cgroup)),
        log: (log != LogConfig::default()).then(|| self::log(log)),
        pid_mode: pid.to_string(),
        ipc_mode: ipc.to_string(),
        gpus,
        oom_score_adj,
        system_paths_unconfined,
        seccomp_profile,
        apparmor_profile,
        ulimits: ulimits.iter().map(ulimit).collect(),
        devices,
        groups,
        image_id,
    }
}

/// Parses a spec from its message.
///
/// # Errors
/// The first field that cannot be parsed. The model checks the allowed values.
pub fn spec_of(wire: &v1::ContainerSpec) -> Result<ContainerSpec, Invalid> {
    let v1::ContainerSpec {
        image,
        args,
        env,
        hostname,
        labels,
        mounts,
        secrets,
        configs,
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
        init_declined,
        // Only services have these three.
        addresses: _,
        network_of: _,
        one_off: _,
        health,
        no_new_privileges,
        seccomp_unconfined,
        entrypoint,
        shm_size,
        cgroup,
        log,
        pid_mode,
        ipc_mode,
        gpus,
        oom_score_adj,
        system_paths_unconfined,
        seccomp_profile,
        apparmor_profile,
        ulimits,
        devices,
        groups,
        // Only services have one.
        image_pin: _,
        // The node chooses the image.
        image_id: _,
    } = wire.clone();
    let v1::Limits { memory_bytes, nano_cpus, pids } = limits.unwrap_or_default();
    let fixed = hosts.iter().filter(|line| !line.ends_with(HOST_GATEWAY));
    let gateways = hosts.iter().filter_map(|line| line.strip_suffix(HOST_GATEWAY));
    let grace = value::span(Field::StopGracePeriod, stop_grace_period.as_ref())?;
    Ok(ContainerSpec {
        by_name: !image.starts_with(ROOTFS),
        image,
        args,
        env,
        hostname,
        labels,
        mounts: mounts.iter().map(mount_of).collect::<Result<_, _>>()?,
        secrets: secret::uses_of(&secrets, &configs),
        hosts: fixed.map(|line| host_of(line)).collect::<Result<_, _>>()?,
        host_gateway: gateways.map(str::to_owned).collect(),
        dns: dns.iter().map(|text| value::address(Field::Dns, text)).collect::<Result<_, _>>()?,
        dns_search,
        dns_options,
        stop_grace: grace.unwrap_or(STOP_GRACE),
        limits: Limits { memory: memory_bytes, nano_cpus, pids },
        workdir,
        user,
        stop_signal: signal_of(stop_signal)?,
        tty,
        open_stdin,
        cap_add,
        cap_drop,
        privileged,
        sysctls,
        read_only,
        init,
        init_declined: init_declined && !init,
        addresses: Vec::new(),
        network_of: String::new(),
        one_off: None,
        detached: None,
        health: health.as_ref().map(health_of).transpose()?,
        no_new_privileges,
        seccomp_unconfined,
        entrypoint,
        shm_size,
        cgroup: cgroup.map(cgroup_of).unwrap_or_default(),
        log: log.map(log_of).transpose()?.unwrap_or_default(),
        pid: Namespace::parse(Field::Pid, &pid_mode)?,
        ipc: Namespace::parse(Field::Ipc, &ipc_mode)?,
        gpus,
        oom_score_adj,
        system_paths_unconfined,
        seccomp_profile,
        apparmor_profile,
        ulimits: ulimits.iter().map(ulimit_of).collect(),
        devices,
        groups,
        image_id: String::new(),
        // The conversion of a service sets the rest.
        image_pin: None,
        hostname_template: String::new(),
        host_network: false,
    })
}

fn cgroup(options: CgroupOptions) -> v1::CgroupOptions {
    let CgroupOptions {
        cpu_shares,
        cpu_quota,
        cpu_period,
        cpuset_cpus,
        memory_swap,
        memory_reservation,
    } = options;
    v1::CgroupOptions {
        cpu_shares,
        cpu_quota,
        cpu_period,
        cpuset_cpus,
        memory_swap,
        memory_reservation,
    }
}

fn cgroup_of(wire: v1::CgroupOptions) -> CgroupOptions {
    let v1::CgroupOptions {
        cpu_shares,
        cpu_quota,
        cpu_period,
        cpuset_cpus,
        memory_swap,
        memory_reservation,
    } = wire;
    CgroupOptions {
        cpu_shares,
        cpu_quota,
        cpu_period,
        cpuset_cpus,
        memory_swap,
        memory_reservation,
    }
}

fn log(LogConfig { driver, options }: LogConfig) -> v1::LogConfig {
    v1::LogConfig { driver: driver.map_or("", LogDriver::word).to_owned(), options }
}

fn log_of(v1::LogConfig { driver, options }: v1::LogConfig) -> Result<LogConfig, Invalid> {
    Ok(LogConfig { driver: value::optional(&driver, str::parse)?, options })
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
    let Health { test, interval, timeout, start_period, start_interval, retries } = health.clone();
    v1::Health {
        test: test.words(),
        interval: Some(value::duration(interval)),
        timeout: Some(value::duration(timeout)),
        start_period: Some(value::duration(start_period)),
        start_interval: (!start_interval.is_zero()).then(|| value::duration(start_interval)),
        retries,
    }
}

pub(super) fn primary_check_of(words: &[String]) -> Result<Option<HealthTest>, Invalid> {
    let test = test_of(Field::PrimaryCmd, words)?;
    Ok(Some(test).filter(|test| !matches!(test, HealthTest::Off | HealthTest::Image)))
}

fn test_of(field: Field, words: &[String]) -> Result<HealthTest, Invalid> {
    let reason = "must be NONE, CMD and a command, or CMD-SHELL and one line";
    HealthTest::from_words(words).ok_or_else(|| Invalid::new(field, words.join(" "), reason))
}

fn health_of(wire: &v1::Health) -> Result<Health, Invalid> {
    let v1::Health { test, interval, timeout, start_period, start_interval, retries } =
        wire.clone();
    let test = test_of(Field::HealthCmd, &test)?;
    let span = |field: Field, wire: Option<&prost_types::Duration>| {
        Ok::<Duration, Invalid>(value::span(field, wire)?.unwrap_or_default())
    };
    Ok(Health {
        test,
        interval: span(Field::HealthInterval, interval.as_ref())?,
        timeout: span(Field::HealthTimeout, timeout.as_ref())?,
        start_period: span(Field::HealthStartPeriod, start_period.as_ref())?,
        start_interval: span(Field::HealthStartInterval, start_interval.as_ref())?,
        retries,
    })
}

fn ulimit(ulimit: &Ulimit) -> v1::Ulimit {
    let Ulimit { name, soft, hard } = ulimit.clone();
    v1::Ulimit { name, soft, hard }
}

pub fn ulimit_of(wire: &v1::Ulimit) -> Ulimit {
    let v1::Ulimit { name, soft, hard } = wire.clone();
    Ulimit { name: name.to_ascii_lowercase(), soft, hard }
}

pub fn mount(mount: &Mount) -> v1::Mount {
    match mount {
        Mount::Bind { source, target, access, missing, propagation, sharing } => v1::Mount {
            r#type: "bind".to_owned(),
            volume_scope: if *sharing == PathSharing::PerNode { "node" } else { "" }.to_owned(),
            volume_labels: mount
                .is_shared()
                .then(|| (SHARED_LABEL.to_owned(), true.to_string()))
                .into_iter()
                .collect(),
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
        Mount::Volume { name, target, access, nocopy, subpath, options, labels, driver, scope } => {
            v1::Mount {
                r#type: "volume".to_owned(),
                source: name.clone(),
                target: target.clone(),
                read_only: *access == Access::ReadOnly,
                volume_nocopy: *nocopy,
                volume_subpath: subpath.clone(),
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
    let v1::Mount {
        r#type,
        source,
        target,
        read_only,
        make_source,
        propagation,
        tmpfs_size,
        tmpfs_mode,
        tmpfs_options,
        volume_nocopy,
        volume_subpath,
        volume_options,
        volume_labels: mut labels,
        volume_driver,
        volume_scope,
    } = wire.clone();
    let access = if read_only { Access::ReadOnly } else { Access::ReadWrite };
    match r#type.as_str() {
        "bind" => {
            let missing = if make_source { Missing::Make } else { Missing::Refuse };
            let propagation = propagation_of(&propagation)?;
            let sharing = match scope_of(&volume_scope)? {
                VolumeScope::Node => PathSharing::PerNode,
                _ if labels.get(SHARED_LABEL).is_some_and(|it| it == "true") => PathSharing::Shared,
                VolumeScope::Cluster => PathSharing::Exclusive,
            };
            Ok(Mount::Bind { source, target, access, missing, propagation, sharing })
        }
        "tmpfs" if source.is_empty() => Ok(Mount::Tmpfs {
            target,
            size: Some(tmpfs_size).filter(|size| *size > 0),
            mode: Some(tmpfs_mode).filter(|mode| *mode > 0),
            options: tmpfs_options.into_iter().chain(read_only.then(|| "ro".to_owned())).collect(),
        }),
        "tmpfs" => Err(Invalid::new(Field::MountSource, source, "must be empty for a tmpfs")),
        "volume" => Ok(Mount::Volume {
            name: source,
            target,
            access,
            nocopy: volume_nocopy,
            subpath: volume_subpath,
            options: volume_options,
            scope: scope_of(&labels.remove(SCOPE_LABEL).unwrap_or(volume_scope))?,
            labels,
            driver: if volume_driver == "local" { String::new() } else { volume_driver },
        }),
        other => Err(Invalid::new(Field::MountType, other, "must be bind, tmpfs or volume")),
    }
}

fn scope_of(text: &str) -> Result<VolumeScope, Invalid> {
    match text {
        "" | "cluster" => Ok(VolumeScope::Cluster),
        "node" => Ok(VolumeScope::Node),
        _ => Err(Invalid::new(Field::MountScope, text, "must be cluster or node")),
    }
}

/// Label that names the driver of the volumes that the image of a new container declares. The
/// container does not keep it.
pub const VOLUME_DRIVER_LABEL: &str = "weft.volume-driver";

/// Suffix that stands for the host's own address in an entry of the hosts file, as in Docker.
pub const HOST_GATEWAY: &str = ":host-gateway";

fn host_of(line: &str) -> Result<(String, std::net::IpAddr), Invalid> {
    let (name, address) = line
        .split_once(':')
        .ok_or_else(|| Invalid::new(Field::Host, line, "must be NAME:ADDRESS"))?;
    Ok((name.to_owned(), value::address(Field::Host, address)?))
}

#[cfg(test)]
mod tests {
    use super::*;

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
