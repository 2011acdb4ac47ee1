//! Converts flags to a service spec: a complete one for `create`, changes for `update`.

use std::collections::{BTreeMap, BTreeSet};

use weft_docker_types::{
    protobuf::duration,
    text::escape::what,
    values::{ModeArg, swap},
};
use weft_model::{secret::SecretKind, spec::RESTART_DELAY};
use weft_proto::{
    convert::secret as convert,
    v1::{self, service_mode::Mode},
};

use super::{capabilities, health, publish, rollout, rules, run_spec, schedule};
use crate::{
    args::{
        secret::SecretChanges,
        service::{EndpointModeArg, RestartArg, ServiceChanges, ServiceCreateArgs, Settings},
    },
    error::{CliError, Result},
};

pub fn create(args: &ServiceCreateArgs, name: &str) -> Result<v1::ServiceSpec> {
    let mode = match args.mode {
        ModeArg::Replicated => replicated(1),
        ModeArg::Global | ModeArg::GlobalJob if args.settings.replicas.is_some() => {
            return Err(CliError::usage(
                "--replicas",
                "requires --mode replicated or replicated-job",
            ));
        }
        ModeArg::Global => Mode::Global(v1::service_mode::Global {}),
        ModeArg::GlobalJob => Mode::GlobalJob(v1::service_mode::GlobalJob {}),
        ModeArg::ReplicatedJob => Mode::ReplicatedJob(v1::service_mode::ReplicatedJob {
            total_completions: args.settings.max_concurrent.unwrap_or(1).max(1),
            max_concurrent: 0,
        }),
    };
    let is_placed = !(args.constraint.is_empty() && args.placement_pref.is_empty());
    let mut spec = v1::ServiceSpec {
        name: args.name.clone().unwrap_or_else(|| name.to_owned()),
        labels: args.label.iter().cloned().collect(),
        container: Some(container(args)?),
        mode: Some(v1::ServiceMode { mode: Some(mode) }),
        networks: args.network.clone(),
        ports: publish::all(&args.publish),
        routes: Vec::new(),
        host_lines: Vec::new(),
        unsent: Vec::new(),
        named_ports: args.named_port.clone(),
        placement: is_placed.then(|| v1::Placement {
            constraints: args.constraint.clone(),
            max_replicas_per_node: 0,
            preferences: args.placement_pref.clone(),
            platforms: Vec::new(),
        }),
        // `settings` sets these, for `update` too.
        endpoint_mode: 0,
        schedule: None,
        drain_timeout: None,
        prefer_near: String::new(),
        max_error_ratio: None,
        job_timeout: None,
        readiness: None,
        member_of: String::new(),
        primary_check: Vec::new(),
        primary_alias: String::new(),
        in_project: false,
        rules: None,
        restart: None,
        reservations: None,
        update: None,
        rollback: None,
        // The caller adds these when it looks up the image.
        registry_credentials: None,
    };
    settings(&mut spec, &args.settings)?;
    Ok(spec)
}

/// Starts from no default, so that a new option does not compile until it has a place here.
fn container(args: &ServiceCreateArgs) -> Result<v1::ContainerSpec> {
    let (image, command) = match args.image_and_args.split_first() {
        Some((image, command)) => (run_spec::image(image)?, command.to_vec()),
        None => return Err(CliError::usage("IMAGE", "missing")),
    };
    Ok(v1::ContainerSpec {
        image: image.clone(),
        args: command,
        entrypoint: args.entrypoint.clone().unwrap_or_default().0,
        groups: args.group.clone(),
        ulimits: args.ulimit.clone(),
        env: environment(
            Vec::new(),
            &run_spec::environment(&args.env_file, &args.env)?,
            &[],
            &image,
        ),
        secrets: args.secrets.secret.clone(),
        configs: args.secrets.config.clone(),
        labels: args.container_label.iter().cloned().collect(),
        mounts: args.mount.clone(),
        hosts: args.host.clone(),
        dns: args.dns.iter().map(ToString::to_string).collect(),
        dns_search: args.dns_search.clone(),
        dns_options: args.dns_option.clone(),
        cap_add: args.cap_add.clone(),
        cap_drop: args.cap_drop.clone(),
        init: args.init,
        read_only: args.read_only,
        stop_signal: args.stop_signal.unwrap_or(0),
        sysctls: args.sysctl.iter().cloned().collect(),
        health: health::apply(None, &args.health, &image)?,
        // `container_settings` sets these, for `update` too.
        hostname: String::new(),
        workdir: String::new(),
        user: String::new(),
        tty: false,
        stop_grace_period: None,
        limits: None,
        cgroup: None,
        oom_score_adj: 0,
        log: None,
        // No flag sets these.
        image_pin: None,
        image_id: String::new(),
        init_declined: false,
        addresses: Vec::new(),
        network_of: String::new(),
        one_off: String::new(),
        open_stdin: false,
        privileged: false,
        shm_size: 0,
        devices: Vec::new(),
        gpus: Vec::new(),
        pid_mode: String::new(),
        ipc_mode: String::new(),
        no_new_privileges: false,
        seccomp_unconfined: false,
        seccomp_profile: String::new(),
        system_paths_unconfined: false,
        apparmor_profile: String::new(),
    })
}

fn replicated(replicas: u32) -> Mode {
    Mode::Replicated(v1::service_mode::Replicated { replicas })
}

/// Sets the number of replicas. Fails for global services.
pub fn scale(spec: &mut v1::ServiceSpec, replicas: u32) -> Result {
    match spec.mode.as_mut().and_then(|mode| mode.mode.as_mut()) {
        Some(Mode::ReplicatedJob(job)) => {
            job.total_completions = replicas;
            Ok(())
        }
        Some(Mode::Global(_) | Mode::GlobalJob(_)) => Err(CliError::refused(
            format!("service {}", spec.name),
            "a global service cannot be scaled: it runs one task on each node",
        )),
        Some(Mode::Replicated(_)) | None => {
            spec.mode = Some(v1::ServiceMode { mode: Some(replicated(replicas)) });
            Ok(())
        }
    }
}

fn settings(spec: &mut v1::ServiceSpec, given: &Settings) -> Result {
    if let Some(replicas) = given.replicas {
        scale(spec, replicas)?;
    }
    if let Some(timeout) = given.job_timeout {
        spec.job_timeout = Some(duration(timeout));
    }
    if let Some(most) = given.max_concurrent {
        match spec.mode.as_mut().and_then(|mode| mode.mode.as_mut()) {
            Some(Mode::ReplicatedJob(job)) => job.max_concurrent = most,
            _ => return Err(CliError::usage("--max-concurrent", "requires --mode replicated-job")),
        }
    }
    if let Some(bytes) = given.reserve_memory {
        spec.reservations.get_or_insert_default().memory_bytes = bytes;
    }
    if let Some(nano) = given.reserve_nano_cpus {
        spec.reservations.get_or_insert_default().nano_cpus = nano;
    }
    if let Some(most) = given.replicas_max_per_node {
        spec.placement.get_or_insert_default().max_replicas_per_node = most;
    }
    if let Some(timeout) = given.drain_timeout {
        spec.drain_timeout = Some(duration(timeout));
    }
    spec.readiness = given.readiness.or(spec.readiness);
    match given.primary_cmd.as_deref() {
        Some("") => {
            spec.primary_check.clear();
            spec.primary_alias.clear();
        }
        Some(line) => spec.primary_check = vec!["CMD-SHELL".to_owned(), line.to_owned()],
        None => {}
    }
    if let Some(alias) = &given.primary_alias {
        spec.primary_alias.clone_from(alias);
    }
    if let Some(name) = &given.member_of {
        spec.member_of.clone_from(name);
    }
    if let Some(near) = &given.prefer_near {
        spec.prefer_near.clone_from(near);
    }
    if let Some(mode) = given.endpoint_mode {
        spec.set_endpoint_mode(match mode {
            EndpointModeArg::Vip => v1::EndpointMode::Vip,
            EndpointModeArg::Dnsrr => v1::EndpointMode::Dnsrr,
        });
    }
    container_settings(spec.container.get_or_insert_default(), given);
    restart_settings(spec, given);
    schedule::apply(spec, given)?;
    rules::set(spec, &given.rules)?;
    rollout::apply(spec, &given.rollout)
}

fn container_settings(container: &mut v1::ContainerSpec, given: &Settings) {
    given.log.apply(container);
    container.tty = given.tty.unwrap_or(container.tty);
    container.oom_score_adj = given.oom_score_adj.unwrap_or(container.oom_score_adj);
    let swap = given.memory_swap.or(swap::swap_alone(container));
    let texts = [
        (&given.hostname, &mut container.hostname),
        (&given.workdir, &mut container.workdir),
        (&given.user, &mut container.user),
    ];
    for (value, field) in texts {
        if let Some(value) = value {
            field.clone_from(value);
        }
    }
    if let Some(grace) = given.stop_grace_period {
        container.stop_grace_period = Some(duration(grace));
    }
    if let Some(bytes) = given.limit_memory {
        container.limits.get_or_insert_default().memory_bytes = bytes;
    }
    if let Some(swap) = swap {
        swap::set_swap_alone(container, swap);
    }
    if let Some(nano) = given.limit_nano_cpus {
        container.limits.get_or_insert_default().nano_cpus = nano;
    }
    if let Some(pids) = given.limit_pids {
        container.limits.get_or_insert_default().pids = pids;
    }
}

fn restart_settings(spec: &mut v1::ServiceSpec, given: &Settings) {
    let any = given.restart_condition.is_some()
        || given.restart_delay.is_some()
        || given.restart_max_attempts.is_some()
        || given.restart_window.is_some();
    if !any {
        return;
    }
    // A policy replaces all defaults, so it must include them.
    let restart = spec.restart.get_or_insert_with(|| v1::RestartPolicy {
        condition: v1::RestartCondition::Any.into(),
        delay: Some(duration(RESTART_DELAY)),
        ..Default::default()
    });
    if let Some(condition) = given.restart_condition {
        restart.set_condition(match condition {
            RestartArg::Any => v1::RestartCondition::Any,
            RestartArg::OnFailure => v1::RestartCondition::OnFailure,
            RestartArg::None => v1::RestartCondition::None,
        });
    }
    if let Some(delay) = given.restart_delay {
        restart.delay = Some(duration(delay));
    }
    if let Some(attempts) = given.restart_max_attempts {
        restart.max_attempts = attempts;
    }
    if let Some(window) = given.restart_window {
        restart.window = Some(duration(window));
    }
}

/// Applies the changes of `service update`. Networks may be stored by ID, so `network_ids` resolves
/// names.
pub fn update(
    spec: &mut v1::ServiceSpec,
    args: &ServiceChanges,
    network_ids: impl Fn(&str) -> Option<String>,
) -> Result {
    let same = |a: &str, b: &str| {
        a == b || network_ids(a).as_deref() == Some(b) || network_ids(b).as_deref() == Some(a)
    };
    for name in &args.network_rm {
        let before = spec.networks.len();
        spec.networks.retain(|network| !same(&network.network, name));
        if spec.networks.len() == before {
            return Err(CliError::refused(
                format!("--network-rm {name}"),
                "the service is not on that network",
            ));
        }
    }
    for network in &args.network_add {
        spec.networks.retain(|known| !same(&known.network, &network.network));
        spec.networks.push(network.clone());
    }
    if !(args.constraint_add.is_empty()
        && args.constraint_rm.is_empty()
        && args.placement_pref_add.is_empty()
        && args.placement_pref_rm.is_empty())
    {
        let placement = spec.placement.get_or_insert_default();
        list(&mut placement.constraints, &args.constraint_add, &args.constraint_rm);
        list(&mut placement.preferences, &args.placement_pref_add, &args.placement_pref_rm);
    }
    // The docker command has copied them from the old image.
    if let Some(placement) = spec.placement.as_mut().filter(|_| args.image.is_some()) {
        placement.platforms.clear();
    }
    publish::change(&mut spec.ports, &args.publish_add, &args.publish_rm)?;
    publish::change_named(&mut spec.named_ports, &args.named_port_add, &args.named_port_rm)?;
    labels(&mut spec.labels, &args.label_add, &args.label_rm);
    let container = spec.container.get_or_insert_default();
    update_container(container, args)?;
    change_secrets(container, &args.secrets)?;
    settings(spec, &args.settings)?;
    rules::change(spec, &args.rules)
}

fn update_container(container: &mut v1::ContainerSpec, args: &ServiceChanges) -> Result {
    if let Some(image) = &args.image {
        container.image = run_spec::image(image)?;
    }
    if let Some(words) = &args.args {
        container.args.clone_from(&words.0);
    }
    if let Some(words) = &args.entrypoint {
        container.entrypoint.clone_from(&words.0);
    }
    list(&mut container.groups, &args.group_add, &args.group_rm);
    container.ulimits.retain(|limit| !args.ulimit_rm.contains(&limit.name));
    for limit in &args.ulimit_add {
        container.ulimits.retain(|known| known.name != limit.name);
        container.ulimits.push(limit.clone());
    }
    container.env = environment(
        std::mem::take(&mut container.env),
        &args.env_add,
        &args.env_rm,
        &container.image,
    );
    list(&mut container.hosts, &args.host_add, &args.host_rm);
    let dns: Vec<String> = args.dns_add.iter().map(ToString::to_string).collect();
    list(&mut container.dns, &dns, &args.dns_rm);
    list(&mut container.dns_search, &args.dns_search_add, &args.dns_search_rm);
    list(&mut container.dns_options, &args.dns_option_add, &args.dns_option_rm);
    labels(&mut container.labels, &args.container_label_add, &args.container_label_rm);
    change_mounts(&mut container.mounts, &args.mount_add, &args.mount_rm);
    labels(&mut container.sysctls, &args.sysctl_add, &args.sysctl_rm);
    let lists = (&mut container.cap_add, &mut container.cap_drop);
    capabilities::change(lists, &args.cap_add, &args.cap_drop);
    container.init = args.init.unwrap_or(container.init);
    container.read_only = args.read_only.unwrap_or(container.read_only);
    container.stop_signal = args.stop_signal.unwrap_or(container.stop_signal);
    container.health = health::apply(container.health.take(), &args.health, &container.image)?;
    Ok(())
}

/// Removes mounts by target, and appends mounts in the place of those with the same target.
fn change_mounts(mounts: &mut Vec<v1::Mount>, add: &[v1::Mount], remove: &[String]) {
    let last: BTreeMap<_, _> = add.iter().enumerate().map(|(at, it)| (&it.target, at)).collect();
    let remove = BTreeSet::from_iter(remove);
    mounts.retain(|mount| !remove.contains(&mount.target) && !last.contains_key(&mount.target));
    let added = add.iter().enumerate().filter(|(at, mount)| last.get(&mount.target) == Some(at));
    mounts.extend(added.map(|(_, mount)| mount.clone()));
}

/// Adds and removes environment variables.
fn environment(
    mut env: Vec<String>,
    add: &[String],
    remove: &[String],
    image: &str,
) -> Vec<String> {
    replace_by_key(&mut env, add, remove, |entry| entry.split('=').next().unwrap_or(entry));
    env.retain(|entry| run_spec::has_effect(entry, image));
    env
}

fn labels(labels: &mut BTreeMap<String, String>, add: &[(String, String)], remove: &[String]) {
    remove.iter().for_each(|key| drop(labels.remove(key)));
    labels.extend(add.iter().cloned());
}

/// Adds and removes entries without creating duplicates.
fn list(list: &mut Vec<String>, add: &[String], remove: &[String]) {
    replace_by_key(list, add, remove, |entry| entry);
}

/// Removes entries by key and adds entries, replacing those with the same key.
fn replace_by_key(
    list: &mut Vec<String>,
    add: &[String],
    remove: &[String],
    key: impl Fn(&str) -> &str,
) {
    let remove: BTreeSet<_> = remove.iter().map(String::as_str).collect();
    list.retain(|entry| !remove.contains(key(entry)));
    let mut places = BTreeMap::new();
    for (at, entry) in list.iter().enumerate() {
        places.entry(key(entry).to_owned()).or_insert(at);
    }
    for entry in add {
        let at = *places.entry(key(entry).to_owned()).or_insert(list.len());
        match list.get_mut(at) {
            Some(known) => known.clone_from(entry),
            None => list.push(entry.clone()),
        }
    }
}

/// Applies the changes of `service update`.
fn change_secrets(container: &mut v1::ContainerSpec, changes: &SecretChanges) -> Result {
    for (kind, list, add, remove) in [
        (SecretKind::Secret, &mut container.secrets, &changes.secret_add, &changes.secret_rm),
        (SecretKind::Config, &mut container.configs, &changes.config_add, &changes.config_rm),
    ] {
        for name in remove {
            let before = list.len();
            list.retain(|known| !known.source.eq_ignore_ascii_case(name) && known.id != *name);
            if list.len() == before {
                let flag = what(&format!("{}-rm", kind.field()), name);
                return Err(CliError::refused(flag, "the service does not use it")
                    .or_hint("weft service inspect --pretty SERVICE"));
            }
        }
        let path = |one: &v1::SecretReference| convert::use_of(kind, &one.source, one).path();
        for new in add {
            match list.iter_mut().find(|known| path(known) == path(new)) {
                Some(known) => known.clone_from(new),
                None => list.push(new.clone()),
            }
        }
    }
    Ok(())
}
