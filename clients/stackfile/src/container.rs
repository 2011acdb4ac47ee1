//! The keys of a service that describe its containers.

use weft_compose::{Node, Result};
use weft_docker_types::values;
use weft_proto::v1;

use super::{Converter, Parsed, duration, number};
use crate::security;

impl Converter<'_> {
    pub(super) fn container_key(
        &mut self,
        spec: &mut v1::ContainerSpec,
        key: &str,
        node: &Node,
    ) -> Result<()> {
        let text = node.text().to_owned();
        match key {
            "command" => spec.args = node.texts(),
            "entrypoint" if node.items().is_empty() => spec.entrypoint = vec![String::new()],
            "entrypoint" => spec.entrypoint = node.texts(),
            // Compose has no templates.
            "environment" if self.project.is_compose => {
                spec.env =
                    environment(node).iter().map(|it| weft_model::stack::literal(it)).collect();
                // A name without a value removes the variable of the image.
                let unset = node.entries().filter(|(_, value)| value.is_null());
                spec.env.extend(unset.map(|(name, _)| name.to_owned()));
            }
            "environment" => spec.env = environment(node),
            "hostname" => spec.hostname = text,
            "user" => spec.user = text,
            "group_add" => spec.groups = node.texts(),
            "working_dir" => spec.workdir = text,
            "init" => spec.init = node.is_true(),
            "read_only" => spec.read_only = node.is_true(),
            "privileged" => spec.privileged = node.is_true(),
            "tty" => spec.tty = node.is_true(),
            "stdin_open" => spec.open_stdin = node.is_true(),
            "stop_signal" => spec.stop_signal = node.parse(values::signal)?,
            "stop_grace_period" => spec.stop_grace_period = Some(node.parse(duration)?),
            "cap_add" => spec.cap_add = node.texts(),
            "cap_drop" => spec.cap_drop = node.texts(),
            "security_opt" => self.security(spec, node)?,
            "sysctls" => spec.sysctls = node.pairs(),
            "dns" => spec.dns = node.texts(),
            "dns_search" => spec.dns_search = node.texts(),
            "dns_opt" => spec.dns_options = node.texts(),
            "extra_hosts" => spec.hosts = self.hosts(node)?,
            "tmpfs" => {
                spec.mounts.extend(node.parse_items(|text| {
                    values::mount::tmpfs(text).map_err(|why| why.to_string())
                })?)
            }
            "devices" => spec.devices = node.parse_items(values::mount::device)?,
            "gpus" => spec.gpus = gpus(node.items())?,
            "secrets" => spec.secrets = self.secret_references(key, node)?,
            "configs" => spec.configs = self.secret_references(key, node)?,
            "healthcheck" => spec.health = self.health(node)?,
            "logging" => self.logging(spec, node),
            "pid" => self.try_set(spec, node, |spec| spec.pid_mode = text),
            "ipc" => self.try_set(spec, node, |spec| spec.ipc_mode = text),
            "shm_size" => spec.shm_size = node.parse(values::bytes)?,
            "oom_score_adj" => spec.oom_score_adj = node.parse(number)?,
            "ulimits" => spec.ulimits = node.entries().map(ulimit).collect::<Result<_>>()?,
            "cpus" | "mem_limit" | "pids_limit" => {
                limit(spec.limits.get_or_insert_default(), key, node)?
            }
            _ => cgroup(spec.cgroup.get_or_insert_default(), key, node)?,
        }
        Ok(())
    }

    /// Makes a change that the service can run without, and ignores it if it is not supported.
    fn try_set(
        &mut self,
        spec: &mut v1::ContainerSpec,
        node: &Node,
        change: impl FnOnce(&mut v1::ContainerSpec),
    ) {
        let mut changed = v1::ServiceSpec { name: "trial".into(), ..Default::default() };
        change(changed.container.insert(spec.clone()));
        match super::check(&changed) {
            Ok(()) => *spec = changed.container.unwrap_or_default(),
            Err(error) => self.ignore(node, &error.reason),
        }
    }

    fn logging(&mut self, spec: &mut v1::ContainerSpec, node: &Node) {
        let (driver, options) = (node.text_of("driver").into(), super::pairs(node, "options"));
        for (option, why) in
            weft_docker_types::lenient::log(spec.log.insert(v1::LogConfig { driver, options }))
        {
            let place = match option {
                Some(key) => node.get("options").and_then(|options| options.get(&key)),
                None => node.get("driver"),
            };
            self.ignore(place.unwrap_or(node), why);
        }
    }

    fn security(&mut self, spec: &mut v1::ContainerSpec, node: &Node) -> Result<()> {
        for item in node.items() {
            match values::run::security_opt(item.text()) {
                Ok(option) => security::secure(spec, &option).map_err(|error| match error {
                    weft_client::Error::Io { source, .. } => item.diagnostic(source),
                    other => item.diagnostic(other),
                })?,
                Err(why) => self.ignore(item, why),
            }
        }
        Ok(())
    }

    fn hosts(&mut self, node: &Node) -> Result<Vec<String>> {
        let mut hosts = Vec::new();
        for item in node.items() {
            match item.text().contains([':', '=']) {
                true => hosts.push(item.parse(values::run::add_host)?),
                false => self.ignore(item, "expected NAME:IP"),
            }
        }
        Ok(hosts)
    }

    fn health(&mut self, node: &Node) -> Result<Option<v1::Health>> {
        let mut health = v1::Health {
            test: node.get("test").map(Node::texts).unwrap_or_default(),
            interval: node.parse_key("interval", duration)?,
            timeout: node.parse_key("timeout", duration)?,
            start_period: node.parse_key("start_period", duration)?,
            start_interval: node.parse_key("start_interval", duration)?,
            retries: node.parse_key("retries", number)?.unwrap_or(0),
        };
        if node.flag("disable") {
            health.test = vec!["NONE".to_owned()];
        } else if health == v1::Health::default() {
            return Ok(None);
        } else if let [kind, _, extra, ..] = node.items_of("test")
            && kind.text() == "CMD-SHELL"
        {
            self.ignore(extra, "CMD-SHELL runs one command line");
            health.test.truncate(2);
        }
        Ok(Some(health))
    }
}

fn environment(node: &Node) -> Vec<String> {
    let set = node.entries().filter(|(_, value)| !value.is_null());
    set.map(|(name, value)| format!("{name}={}", value.text())).collect()
}

fn ulimit((name, node): (&str, &Node)) -> Result<v1::Ulimit> {
    let limit = |key| node.require(key)?.parse(number);
    Ok(v1::Ulimit { name: name.to_owned(), soft: limit("soft")?, hard: limit("hard")? })
}

pub(super) fn limit(limits: &mut v1::Limits, key: &str, node: &Node) -> Result<()> {
    match key {
        "cpus" => limits.nano_cpus = node.parse(values::nano_cpus)?,
        "memory" | "mem_limit" => limits.memory_bytes = node.parse(values::bytes)?,
        _ if node.text() == "-1" => limits.pids = 0,
        _ => limits.pids = node.parse(number)?,
    }
    Ok(())
}

fn cgroup(options: &mut v1::CgroupOptions, key: &str, node: &Node) -> Result<()> {
    match key {
        "cpu_shares" => options.cpu_shares = node.parse(number)?,
        "cpu_quota" => options.cpu_quota = node.parse(number)?,
        "cpu_period" => options.cpu_period = node.parse(number)?,
        "cpuset" => options.cpuset_cpus = node.text().to_owned(),
        "mem_reservation" => options.memory_reservation = node.parse(values::bytes)?,
        "memswap_limit" => options.memory_swap = node.parse(values::swap::limit)?,
        _ => return Err(node.diagnostic("not supported")),
    }
    Ok(())
}

pub(super) fn gpus(requests: &[Node]) -> Result<Vec<String>> {
    let first = |count: &str| -> Parsed<Vec<String>> {
        match count {
            "all" | "-1" => Ok(vec!["all".to_owned()]),
            _ => Ok((0..number::<u8>(count)?).map(|index| index.to_string()).collect()),
        }
    };
    let mut gpus = Vec::new();
    for request in requests {
        let named = request.get("device_ids").map(Node::texts);
        gpus.extend(named.or(request.parse_key("count", first)?).unwrap_or(vec!["all".to_owned()]));
    }
    Ok(gpus)
}
