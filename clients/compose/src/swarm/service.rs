//! Converts the spec of a Swarm service. Each setting is moved out of the spec, so that those which
//! stay behind can be reported.

use std::mem::take;

use serde_json::{Value, json};
use weft_docker_types::json::{
    container_spec::{ContainerSpec, DnsConfig, host_entries},
    mount::{Mount, VolumeOptions},
    port::PortConfig,
    process::{HealthConfig, Ulimit},
    rollout::UpdateConfig,
    secret::File,
    service::Service,
    service_spec::ServiceSpec,
    task_spec::{Limits, RestartPolicy},
};

use super::{
    BRIDGE, Writer,
    fields::{cpus, duration, mapping, moved, octal, ratio, remaining, set, size},
    labels, stack_of,
};

impl Writer<'_> {
    /// `unread` are the settings that Docker's objects in Weft have no field for.
    pub(super) fn service(&mut self, service: &Service, unread: &[(String, Value)]) {
        let original = &service.spec;
        let (name, mode) = (original.name.as_str(), original.mode.word());
        let is_named = self.options.only.iter().any(|only| only == name);
        if mode.ends_with("job") && !is_named {
            let why = "the job would run again; name it to import it";
            return self.warn(format!("service {name}: left out, because {why}"));
        }
        if self.swarm.has_ended(service) && !is_named {
            let why = "it has ended, and would run again; name it to import it";
            return self.warn(format!("service {name}: left out, because {why}"));
        }
        let stack = stack_of(&original.labels);
        let short = name.strip_prefix(&format!("{stack}_"));
        let (stack, key) = short.map_or(("", name), |key| (stack, key));
        let mut spec = original.clone();
        let Some(container) = &mut spec.template.container else {
            return self.warn(format!("service {name}: left out, because it runs no containers"));
        };
        // Docker adds the default tag. With it, deploying the original file would replace the tasks.
        if let Some(written) = original.labels.get("com.docker.stack.image")
            && container.image.strip_suffix(":latest") == Some(written)
        {
            container.image.clone_from(written);
        }
        let mut entry = self.container(stack, container);
        set(&mut entry, "deploy", self.deploy(&mut spec));
        let log = spec.template.log.take().unwrap_or_default();
        set(&mut entry, "logging/driver", log.name.into());
        set(&mut entry, "logging/options", json!(log.options));
        let published = self.swarm.published.get(&service.id).map_or(&[][..], Vec::as_slice);
        take_chosen_numbers(&mut spec.endpoint.ports, published);
        set(&mut entry, "ports", spec.endpoint.ports.iter_mut().map(|it| self.port(it)).collect());
        let networks = spec.template.networks.take().unwrap_or_default();
        for attachment in take(&mut spec.networks).into_iter().chain(networks) {
            match self.use_network(stack, &attachment.target) {
                Some(network) => {
                    entry["networks"][network] = mapping([("aliases", attachment.aliases.into())]);
                }
                None => self.warn(format!(
                    "service {name}: the network bridge is left out, because tasks cannot join it; \
                     to reach them from its containers, publish a port or use an attachable overlay"
                )),
            }
        }
        *self.entry(stack, "services", key) = entry;
        // The name is in the key, and Docker sets the others itself.
        (spec.name, spec.template.force_update, spec.template.runtime) = Default::default();
        let unread = unread.iter().filter(|(path, _)| path.starts_with("Spec."));
        let unread = unread.flat_map(|(path, value)| remaining(value, path));
        for path in remaining(&spec.into(), "Spec").into_iter().chain(unread) {
            self.warn(format!("service {name}: {path} is left out"));
        }
    }

    fn container(&mut self, stack: &str, spec: &mut ContainerSpec) -> Value {
        let DnsConfig { nameservers, search, options } = take(&mut spec.dns);
        let no_new_privileges = spec.privileges.no_new_privileges.take() == Some(true);
        let limit = |Ulimit { name, soft, hard }| (name, json!({"soft": soft, "hard": hard}));
        let mut entry = mapping([
            ("image", moved(&mut spec.image)),
            ("entrypoint", moved(&mut spec.entrypoint)),
            ("command", moved(&mut spec.args)),
            (
                "environment",
                take(&mut spec.env).iter().filter_map(|it| it.split_once('=')).collect(),
            ),
            ("labels", labels(take(&mut spec.labels))),
            ("hostname", moved(&mut spec.hostname)),
            ("working_dir", moved(&mut spec.workdir)),
            ("user", moved(&mut spec.user)),
            ("group_add", moved(&mut spec.groups)),
            ("init", moved(&mut spec.init)),
            ("tty", moved(&mut spec.tty)),
            ("stdin_open", moved(&mut spec.open_stdin)),
            ("read_only", moved(&mut spec.read_only)),
            ("stop_signal", moved(&mut spec.stop_signal)),
            ("stop_grace_period", duration(spec.stop_grace_period.take())),
            (
                "extra_hosts",
                spec.hosts.drain(..).flat_map(|it| host_entries(&it)).flatten().collect(),
            ),
            ("dns", nameservers.into()),
            ("dns_search", search.into()),
            ("dns_opt", options.into()),
            ("sysctls", json!(take(&mut spec.sysctls))),
            ("cap_add", moved(&mut spec.cap_add)),
            ("cap_drop", moved(&mut spec.cap_drop)),
            ("ulimits", spec.ulimits.drain(..).map(limit).collect()),
            ("oom_score_adj", moved(&mut spec.oom_score_adj)),
            ("security_opt", no_new_privileges.then_some(["no-new-privileges"]).into()),
            ("healthcheck", health(take(&mut spec.health))),
            ("volumes", spec.mounts.iter_mut().map(|mount| self.mount(stack, mount)).collect()),
        ]);
        let swarm = self.swarm;
        let secrets = spec.secrets.drain(..).map(|it| {
            if let Some(found) = swarm.secrets.iter().find(|secret| secret.id == it.id)
                && !self.secret(&found.spec)
            {
                self.export.external_secrets.insert(it.name.clone());
            }
            self.file(stack, "secrets", it.name, it.file)
        });
        set(&mut entry, "secrets", secrets.collect());
        let configs = spec.configs.drain(..).map(|it| {
            if let Some(found) = swarm.configs.iter().find(|config| config.id == it.id) {
                self.config(&found.spec);
            }
            self.file(stack, "configs", it.name, it.file)
        });
        set(&mut entry, "configs", configs.collect());
        entry
    }

    fn deploy(&self, spec: &mut ServiceSpec) -> Value {
        let (mode, task) = (spec.mode.word(), &mut spec.template);
        let replicas = spec.mode.replicated.take().and_then(|it| it.replicas);
        let completions =
            spec.mode.replicated_job.as_mut().and_then(|it| it.total_completions.take());
        let Limits { nano_cpus, memory_bytes, pids } =
            task.resources.limits.take().unwrap_or_default();
        let reserved = task.resources.reservations.take().unwrap_or_default();
        let RestartPolicy { condition, delay, max_attempts, window } =
            task.restart.take().unwrap_or_default();
        let placement = task.placement.get_or_insert_default();
        // The docker command has copied them from the image.
        placement.platforms.clear();
        let preferences = placement.preferences.take().into_iter().flatten();
        let preferences = preferences.map(|it| json!({"spread": it.spread.descriptor}));
        let constraints = placement.constraints.take().into_iter().flatten();
        mapping([
            ("labels", labels(take(&mut spec.labels))),
            ("replicas", completions.or(replicas).into()),
            ("endpoint_mode", moved(&mut spec.endpoint.mode)),
            ("resources/limits/cpus", cpus(nano_cpus)),
            ("resources/limits/memory", size(memory_bytes)),
            ("resources/limits/pids", pids.into()),
            ("resources/reservations/cpus", cpus(reserved.nano_cpus)),
            ("resources/reservations/memory", size(reserved.memory_bytes)),
            ("restart_policy/condition", condition.into()),
            ("restart_policy/delay", duration(delay)),
            ("restart_policy/max_attempts", max_attempts.into()),
            ("restart_policy/window", duration(window)),
            ("placement/max_replicas_per_node", moved(&mut placement.max_replicas)),
            ("placement/preferences", preferences.collect()),
            ("update_config", spec.update.take().map(update).into()),
            ("rollback_config", spec.rollback.take().map(update).into()),
            ("mode", (mode != "replicated").then_some(mode).into()),
            ("placement/constraints", constraints.map(|it| self.constraint(it)).collect()),
        ])
    }

    fn mount(&mut self, stack: &str, mount: &mut Mount) -> Value {
        let named_volume =
            (mount.kind == "volume" && !mount.source.is_empty()).then(|| mount.source.clone());
        let entry = mapping([
            ("type", moved(&mut mount.kind)),
            ("source", moved(&mut mount.source)),
            ("target", moved(&mut mount.target)),
            ("read_only", moved(&mut mount.read_only)),
            ("bind/propagation", moved(&mut mount.bind.propagation)),
            ("bind/create_host_path", moved(&mut mount.bind.create_mountpoint)),
            ("volume/nocopy", moved(&mut mount.volume.no_copy)),
            ("volume/subpath", moved(&mut mount.volume.subpath)),
            ("tmpfs/size", size(mount.tmpfs.size_bytes.take())),
            ("tmpfs/mode", octal(mount.tmpfs.mode.take())),
        ]);
        if let Some(name) = named_volume {
            self.volume(stack, &name, &mut mount.volume);
        }
        entry
    }

    fn volume(&mut self, stack: &str, name: &str, options: &mut VolumeOptions) {
        let is_own = stack_of(&options.labels) == stack;
        let mut volume = mapping([
            ("labels", labels(take(&mut options.labels))),
            ("driver", moved(&mut options.driver.name)),
            ("driver_opts", json!(take(&mut options.driver.options))),
        ]);
        if !is_own && volume == json!({}) {
            volume["external"] = true.into();
        }
        volume["name"] = name.into();
        if volume["driver_opts"].is_null()
            && volume["driver"].is_null()
            && self.swarm.has_options(name)
        {
            self.warn(format!(
                "volume {name}: has a driver or options that its service does not name; \
                 create it with the same ones on each node"
            ));
        } else if volume["driver_opts"].is_null() {
            self.warn(format!("volume {name}: its data is not copied"));
        }
        // One service may have the options, and others only the name.
        let known = self.entry(stack, "volumes", name);
        if known.get("driver_opts").is_none() {
            *known = volume;
        }
    }

    /// Converts the use of a secret or config.
    fn file(&mut self, stack: &str, section: &str, source: String, file: File) -> Value {
        self.refer(stack, section, &source);
        let File { name, uid, gid, mode } = file;
        mapping([
            ("source", source.into()),
            ("target", name.into()),
            ("uid", uid.into()),
            ("gid", gid.into()),
            ("mode", octal(mode)),
        ])
    }

    /// Adds a network to a stack and returns its name, unless it is the default network.
    fn use_network(&mut self, stack: &str, target: &str) -> Option<String> {
        let found = self.swarm.networks.iter().find(|network| network.id == target);
        let name =
            Some(found.map_or(target, |network| &network.name)).filter(|it| *it != BRIDGE)?;
        if let Some(network) = found {
            self.network(network);
        }
        self.refer(stack, "networks", name);
        Some(name.to_owned())
    }

    fn port(&self, port: &mut PortConfig) -> Value {
        let [target, published] = [&mut port.target_port, &mut port.published_port]
            .map(|number| Some(take(number)).filter(|number| *number != 0));
        let offset = self.options.port_offset.into();
        mapping([
            ("name", moved(&mut port.name)),
            ("target", target.into()),
            ("protocol", moved(&mut port.protocol)),
            ("mode", moved(&mut port.mode)),
            ("published", published.map(|port| port.saturating_add(offset)).into()),
        ])
    }

    /// Replaces the ID of a node by its host name, because it gets another ID.
    fn constraint(&self, constraint: String) -> String {
        let by_name = ["==", "!="].into_iter().find_map(|operator| {
            let (key, id) = constraint.split_once(operator)?;
            let node = self.swarm.nodes.iter().find(|node| node.id == id.trim())?;
            let is_id = key.trim().eq_ignore_ascii_case("node.id");
            is_id.then(|| format!("node.hostname{operator}{}", node.description.hostname))
        });
        by_name.unwrap_or(constraint)
    }
}

/// Gives ports without a published number the one that Swarm has chosen, which clients know.
fn take_chosen_numbers(ports: &mut [PortConfig], published: &[PortConfig]) {
    let is_given = |chosen: &&PortConfig| {
        ports.iter().any(|port| {
            (&port.protocol, port.published_port) == (&chosen.protocol, chosen.published_port)
        })
    };
    let mut chosen = Vec::from_iter(published.iter().filter(|port| !is_given(port)));
    for port in ports.iter_mut().filter(|port| port.published_port == 0) {
        let same = chosen.iter().position(|other| {
            (&other.protocol, other.target_port, &other.mode)
                == (&port.protocol, port.target_port, &port.mode)
        });
        if let Some(index) = same {
            port.published_port = chosen.remove(index).published_port;
        }
    }
}

fn health(check: HealthConfig) -> Value {
    let HealthConfig { test, interval, timeout, start_period, retries, start_interval } = check;
    mapping([
        ("test", test.into()),
        ("interval", duration(interval)),
        ("timeout", duration(timeout)),
        ("start_period", duration(start_period)),
        ("start_interval", duration(start_interval)),
        ("retries", retries.into()),
    ])
}

fn update(all: UpdateConfig) -> Value {
    let UpdateConfig { parallelism, delay, failure_action, monitor, max_failure_ratio, order } =
        all;
    mapping([
        ("parallelism", parallelism.into()),
        ("delay", duration(delay)),
        ("monitor", duration(monitor)),
        ("failure_action", failure_action.into()),
        ("max_failure_ratio", max_failure_ratio.map(ratio).into()),
        ("order", order.into()),
    ])
}
