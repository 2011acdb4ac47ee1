//! Converts the spec of a Swarm service.

use serde_json::{Value, json};

use super::{
    BRIDGE, Writer,
    fields::{
        Field, cpus, duration, each, items, octal, remaining, same, set, size, take, text, transfer,
    },
    labels, stack_of,
};

const MODES: [(&str, &str); 3] =
    [("Global", "global"), ("ReplicatedJob", "replicated-job"), ("GlobalJob", "global-job")];

const CONTAINER: &[Field] = &[
    ("Image", "image", same),
    ("Command", "entrypoint", same),
    ("Args", "command", same),
    ("Env", "environment", environment),
    ("Labels", "labels", labels),
    ("Hostname", "hostname", same),
    ("Dir", "working_dir", same),
    ("User", "user", same),
    ("Groups", "group_add", same),
    ("Init", "init", same),
    ("TTY", "tty", same),
    ("OpenStdin", "stdin_open", same),
    ("ReadOnly", "read_only", same),
    ("StopSignal", "stop_signal", same),
    ("StopGracePeriod", "stop_grace_period", duration),
    ("Hosts", "extra_hosts", hosts),
    ("DNSConfig/Nameservers", "dns", same),
    ("DNSConfig/Search", "dns_search", same),
    ("DNSConfig/Options", "dns_opt", same),
    ("Sysctls", "sysctls", same),
    ("CapabilityAdd", "cap_add", same),
    ("CapabilityDrop", "cap_drop", same),
    ("Ulimits", "ulimits", ulimits),
    ("OomScoreAdj", "oom_score_adj", same),
    ("Privileges/NoNewPrivileges", "security_opt", |on| {
        json!((on == true).then_some(["no-new-privileges"]))
    }),
    ("Healthcheck/Test", "healthcheck/test", same),
    ("Healthcheck/Interval", "healthcheck/interval", duration),
    ("Healthcheck/Timeout", "healthcheck/timeout", duration),
    ("Healthcheck/StartPeriod", "healthcheck/start_period", duration),
    ("Healthcheck/StartInterval", "healthcheck/start_interval", duration),
    ("Healthcheck/Retries", "healthcheck/retries", same),
];
const DEPLOY: &[Field] = &[
    ("Labels", "labels", labels),
    ("Mode/Replicated/Replicas", "replicas", same),
    ("Mode/ReplicatedJob/TotalCompletions", "replicas", same),
    ("EndpointSpec/Mode", "endpoint_mode", same),
    ("TaskTemplate/Resources/Limits/NanoCPUs", "resources/limits/cpus", cpus),
    ("TaskTemplate/Resources/Limits/MemoryBytes", "resources/limits/memory", size),
    ("TaskTemplate/Resources/Limits/Pids", "resources/limits/pids", same),
    ("TaskTemplate/Resources/Reservations/NanoCPUs", "resources/reservations/cpus", cpus),
    ("TaskTemplate/Resources/Reservations/MemoryBytes", "resources/reservations/memory", size),
    ("TaskTemplate/RestartPolicy/Condition", "restart_policy/condition", same),
    ("TaskTemplate/RestartPolicy/Delay", "restart_policy/delay", duration),
    ("TaskTemplate/RestartPolicy/MaxAttempts", "restart_policy/max_attempts", same),
    ("TaskTemplate/RestartPolicy/Window", "restart_policy/window", duration),
    ("TaskTemplate/Placement/MaxReplicas", "placement/max_replicas_per_node", same),
    ("TaskTemplate/Placement/Preferences", "placement/preferences", |all| {
        items(&all).iter().map(|one| json!({"spread": one["Spread"]["SpreadDescriptor"]})).collect()
    }),
    ("UpdateConfig", "update_config", |mut config| transfer(&mut config, UPDATE)),
    ("RollbackConfig", "rollback_config", |mut config| transfer(&mut config, UPDATE)),
];
const UPDATE: &[Field] = &[
    ("Parallelism", "parallelism", same),
    ("Delay", "delay", duration),
    ("Monitor", "monitor", duration),
    ("FailureAction", "failure_action", same),
    ("MaxFailureRatio", "max_failure_ratio", same),
    ("Order", "order", same),
];
const LOGGING: &[Field] = &[
    ("TaskTemplate/LogDriver/Name", "driver", same),
    ("TaskTemplate/LogDriver/Options", "options", same),
];
const PORT: &[Field] = &[
    ("Name", "name", same),
    ("TargetPort", "target", same),
    ("Protocol", "protocol", same),
    ("PublishMode", "mode", same),
];
const MOUNT: &[Field] = &[
    ("Type", "type", same),
    ("Source", "source", same),
    ("Target", "target", same),
    ("ReadOnly", "read_only", same),
    ("BindOptions/Propagation", "bind/propagation", same),
    ("BindOptions/CreateMountpoint", "bind/create_host_path", same),
    ("VolumeOptions/NoCopy", "volume/nocopy", same),
    ("VolumeOptions/Subpath", "volume/subpath", same),
    ("TmpfsOptions/SizeBytes", "tmpfs/size", size),
    ("TmpfsOptions/Mode", "tmpfs/mode", octal),
];
const VOLUME: &[Field] = &[
    ("VolumeOptions/Labels", "labels", labels),
    ("VolumeOptions/DriverConfig/Name", "driver", same),
    ("VolumeOptions/DriverConfig/Options", "driver_opts", same),
];
const FILE: &[Field] = &[
    ("SecretName", "source", same),
    ("ConfigName", "source", same),
    ("File/Name", "target", same),
    ("File/UID", "uid", same),
    ("File/GID", "gid", same),
    ("File/Mode", "mode", octal),
];
/// Fields that Docker sets itself.
const GENERATED: [&str; 3] =
    ["TaskTemplate/ForceUpdate", "TaskTemplate/Runtime", "TaskTemplate/Placement/Platforms"];

fn environment(all: Value) -> Value {
    items(&all).iter().filter_map(|entry| text(entry).split_once('=')).collect()
}

/// Converts lines of /etc/hosts.
fn hosts(lines: Value) -> Value {
    let lines = items(&lines).iter().filter_map(|line| text(line).split_once(' '));
    lines
        .flat_map(|(ip, names)| names.split_whitespace().map(move |name| format!("{name}:{ip}")))
        .collect()
}

fn ulimits(all: Value) -> Value {
    let limits = items(&all).iter();
    limits
        .map(|one| (text(&one["Name"]), json!({"soft": one["Soft"], "hard": one["Hard"]})))
        .collect()
}

impl Writer<'_> {
    pub(super) fn service(&mut self, original: &Value) {
        let name = text(&original["Name"]);
        let mode = MODES.iter().find(|(key, _)| original["Mode"][key].is_object());
        let mode = mode.map_or("", |(_, word)| word);
        if mode.ends_with("job") && !self.options.only.iter().any(|only| only == name) {
            let why = "the job would run again; name it to import it";
            return self.warn(format!("service {name}: left out, because {why}"));
        }
        let stack = stack_of(original);
        let short = name.strip_prefix(&format!("{stack}_"));
        let (stack, key) = short.map_or(("", name), |key| (stack, key));
        let spec = &mut original.clone();
        let Some(container) = spec.pointer_mut("/TaskTemplate/ContainerSpec") else {
            return self.warn(format!("service {name}: left out, because it runs no containers"));
        };
        let mut entry = self.container(stack, container);
        // Docker adds the default tag. With it, deploying the original file would replace the tasks.
        let written = text(&original["Labels"]["com.docker.stack.image"]);
        if text(&entry["image"]).strip_suffix(":latest") == Some(written) {
            entry["image"] = written.into();
        }
        let constraints =
            each(spec, "TaskTemplate/Placement/Constraints", |one| self.constraint(one));
        set(&mut entry, "deploy", transfer(spec, DEPLOY));
        set(&mut entry, "deploy/mode", mode.into());
        set(&mut entry, "deploy/placement/constraints", constraints);
        set(&mut entry, "logging", transfer(spec, LOGGING));
        set(&mut entry, "ports", each(spec, "EndpointSpec/Ports", |port| self.port(port)));
        // Clients before API 1.25 put them at the top.
        for path in ["Networks", "TaskTemplate/Networks"] {
            let networks =
                each(spec, path, |attachment| self.attach(stack, &mut entry, attachment));
            if items(&networks).iter().any(|network| network == BRIDGE) {
                self.warn(format!(
                    "service {name}: the network bridge is left out, because tasks cannot join it; \
                     to reach them from its containers, publish a port or use an attachable overlay"
                ));
            }
        }
        *self.entry(stack, "services", key) = entry;
        for path in GENERATED.into_iter().chain(["Name"]) {
            take(spec, path);
        }
        for path in remaining(spec, "Spec") {
            self.warn(format!("service {name}: {path} is left out"));
        }
    }

    fn container(&mut self, stack: &str, spec: &mut Value) -> Value {
        let mut entry = transfer(spec, CONTAINER);
        set(&mut entry, "volumes", each(spec, "Mounts", |mount| self.mount(stack, mount)));
        for (field, section) in [("Secrets", "secrets"), ("Configs", "configs")] {
            set(&mut entry, section, each(spec, field, |file| self.file(stack, section, file)));
        }
        entry
    }

    fn mount(&mut self, stack: &str, mount: &mut Value) -> Value {
        let entry = transfer(mount, MOUNT);
        let name = text(&entry["source"]);
        if entry["type"] == "volume" && !name.is_empty() {
            let is_own = stack_of(&mount["VolumeOptions"]) == stack;
            let mut volume = transfer(mount, VOLUME);
            if !is_own && volume == json!({}) {
                volume["external"] = true.into();
            }
            volume["name"] = name.into();
            if volume["driver_opts"].is_null() {
                self.warn(format!("volume {name}: its data is not copied"));
            }
            // One service may have the options, and others only the name.
            let known = self.entry(stack, "volumes", name);
            if known.get("driver_opts").is_none() {
                *known = volume;
            }
        }
        entry
    }

    /// Converts the use of a secret or config, and adds its definition.
    fn file(&mut self, stack: &str, section: &str, file: &mut Value) -> Value {
        let (swarm, entry) = (self.swarm, transfer(file, FILE));
        let name = text(&entry["source"]);
        let (secret, config) = (take(file, "SecretID"), take(file, "ConfigID"));
        if let Some(found) = swarm.configs.iter().find(|one| one["ID"] == config) {
            self.config(&found["Spec"]);
        } else if let Some(found) = swarm.secrets.iter().find(|one| one["ID"] == secret)
            && !self.secret(&found["Spec"])
        {
            self.export.external_secrets.insert(name.to_owned());
        }
        self.refer(stack, section, name);
        entry
    }

    /// Adds a network to a service, and returns its name.
    fn attach(&mut self, stack: &str, service: &mut Value, attachment: &mut Value) -> Value {
        let target = take(attachment, "Target");
        let found = self.swarm.networks.iter().find(|network| network["Id"] == target);
        let name = text(found.map_or(&target, |network| &network["Name"]));
        if name == BRIDGE {
            return name.into();
        }
        if let Some(network) = found {
            self.network(network);
        }
        self.refer(stack, "networks", name);
        service["networks"][name] = transfer(attachment, &[("Aliases", "aliases", same)]);
        name.into()
    }

    fn port(&self, port: &mut Value) -> Value {
        let mut entry = transfer(port, PORT);
        let published = take(port, "PublishedPort").as_u64().filter(|port| *port != 0);
        let offset = self.options.port_offset.into();
        set(&mut entry, "published", published.map(|port| port.saturating_add(offset)).into());
        entry
    }

    /// Replaces the ID of a node by its host name, because it gets another ID.
    fn constraint(&self, constraint: &mut Value) -> Value {
        let constraint = constraint.take();
        let by_name = ["==", "!="].into_iter().find_map(|operator| {
            let (key, id) = text(&constraint).split_once(operator)?;
            let node = self.swarm.nodes.iter().find(|node| node["ID"] == id.trim())?;
            let hostname = text(&node["Description"]["Hostname"]);
            let is_id = key.trim().eq_ignore_ascii_case("node.id");
            is_id.then(|| format!("node.hostname{operator}{hostname}"))
        });
        by_name.map_or(constraint, Value::from)
    }
}
