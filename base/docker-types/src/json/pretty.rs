//! The pages of `inspect --pretty` for services, nodes and secrets.

use std::fmt::Display;

use weft_proto::{
    convert::{service::parallelism, unused_log},
    facts::service::replicas,
    v1,
};

use super::{
    container_spec::pinned_image,
    meta::Meta,
    node::{Node, capitalize},
    port,
    rollout::{failure_action, order},
    schedule::Runs,
    service::mode,
    service_spec::endpoint_mode,
    task_spec::condition,
    tunnel,
};
use crate::{
    object::Labels,
    protobuf::{ProtoDuration, nanos},
    text::{escape::one_line, size, time::go_duration},
    values::named_port,
};

pub fn service(service: &v1::Service) -> String {
    let (mut page, spec) = (Page::default(), service.spec.clone().unwrap_or_default());
    page.line("ID:\t", &service.id);
    page.line("Name:\t", &spec.name);
    page.labels(" ", &spec.labels);
    page.line("Service Mode:", capitalize(mode(&spec)));
    if let Some(replicas) = replicas(&spec) {
        page.line(" Replicas:", replicas);
    }
    if let Some(v1::Schedule { cron, time_zone }) = &spec.schedule {
        page.line(" Schedule:", format!("{cron} ({time_zone})"));
    }
    if let Some(runs) = Runs::local(service) {
        page.text(" Next Run:", &runs.next);
        page.line(" Last Run:", runs.last_text());
        page.text(" Skipped:", &runs.skipped_text().unwrap_or_default());
    }
    if let Some(status) = service.update_status.as_ref().filter(|it| !it.state.is_empty()) {
        page.push("UpdateStatus:");
        page.line(" State:\t", &status.state);
        page.line(" Message:", &status.message);
    }
    policies(&mut page, &spec);
    let container = spec.container.clone().unwrap_or_default();
    process(&mut page, &container);
    surroundings(&mut page, &container, spec.reservations.unwrap_or_default());
    let networks = Vec::from_iter(spec.networks.iter().map(|it| it.network.clone()));
    page.list("Networks:", &networks, " ");
    page.line("Endpoint Mode:", endpoint_mode(spec.endpoint_mode()));
    page.text("Ports:\t", &port::text(&service.ports));
    page.list("Named Ports:", &Vec::from_iter(spec.named_ports.iter().map(named_port::text)), " ");
    page.text("Prefer Near:", &spec.prefer_near);
    page.text("Member Of:", &spec.member_of);
    page.list("Primary Check:", &spec.primary_check, " ");
    page.text("Primary Alias:", &spec.primary_alias);
    if spec.readiness.unwrap_or(spec.in_project) {
        page.text("Readiness:", "unhealthy tasks keep running");
    }
    if let Some(rules) = &spec.rules {
        for (title, list) in [("Accept:", &rules.accept), ("Egress:", &rules.egress)] {
            let Some(list) = list else { continue };
            let list =
                if list.rules.is_empty() { "none".to_owned() } else { list.rules.join(", ") };
            page.text(title, &(list + if rules.audit { " (audit)" } else { "" }));
        }
    }
    service.stuck.iter().for_each(|stuck| page.line("Stuck:\t", &stuck.reason));
    page.span("Drain Timeout:", spec.drain_timeout);
    page.span("Job Timeout:", spec.job_timeout);
    for warning in service.warnings.iter().cloned().chain(unused_log::of(&spec).warnings()) {
        page.line("Warning:", warning);
    }
    page.finish() + "\n"
}

fn policies(page: &mut Page, spec: &v1::ServiceSpec) {
    let placement = spec.placement.clone().unwrap_or_default();
    page.section("Placement:", |page| {
        page.list(" Constraints:", &placement.constraints, ", ");
        page.list(" Preferences:", &placement.preferences, ", ");
        page.count(" Max Replicas Per Node:", placement.max_replicas_per_node.into());
    });
    if let Some(policy) = spec.restart {
        page.push("RestartPolicy:");
        page.line(" Condition:", condition(policy.condition()));
        page.span(" Delay:\t", policy.delay);
        page.count(" Max attempts:", policy.max_attempts.into());
        page.span(" Window:", policy.window);
    }
    for (name, config) in [("Update", spec.update), ("Rollback", spec.rollback)] {
        let Some(config) = config else { continue };
        page.push(format!("{name}Config:"));
        page.line(" Parallelism:", parallelism(&config));
        page.span(" Delay:\t", Some(config.delay.unwrap_or_default()));
        page.line(" On failure:", failure_action(config.failure_action()));
        if let Some(monitor) = &config.monitor {
            page.push(format!(" Monitoring Period: {}", go_duration(nanos(Some(monitor)))));
        }
        if config.max_failure_ratio > 0.0 {
            page.push(format!(" Max failure ratio: {}", config.max_failure_ratio));
        }
        page.line(&format!(" {name} order:"), order(config.order()));
    }
}

fn process(page: &mut Page, container: &v1::ContainerSpec) {
    page.push("ContainerSpec:");
    page.line(" Image:\t", pinned_image(container));
    page.list(" Entrypoint:", &container.entrypoint, " ");
    page.list(" Args:\t", &container.args, " ");
    page.list(" Env:\t", &container.env, " ");
    if let Some(health) = &container.health {
        // A zero leaves the value to the node.
        let set = |span: Option<ProtoDuration>| span.filter(|span| nanos(Some(span)) > 0);
        page.push(" Healthcheck:");
        page.list("  Test:\t", &health.test, " ");
        page.span("  Interval:", set(health.interval));
        page.span("  Timeout:", set(health.timeout));
        page.span("  Start period:", set(health.start_period));
        page.span("  Start interval:", set(health.start_interval));
        page.count("  Retries:", health.retries.into());
    }
    page.text(" Hostname:", &container.hostname);
    page.text(" Dir:\t", &container.workdir);
    page.text(" User:\t", &container.user);
    page.span(" Stop grace period:", container.stop_grace_period);
}

/// Adds the mounts, resources, log settings, secrets and configs.
fn surroundings(page: &mut Page, container: &v1::ContainerSpec, reserved: v1::Reservations) {
    page.section("Mounts:", |page| {
        for mount in &container.mounts {
            page.text(" Target:", &mount.target);
            page.text("  Source:", &mount.source);
            page.line("  ReadOnly:", mount.read_only);
            page.text("  Type:\t", &mount.r#type);
        }
    });
    let limits = container.limits.unwrap_or_default();
    page.section("Resources:", |page| {
        amounts(page, " Reservations:", reserved.nano_cpus, reserved.memory_bytes, 0);
        amounts(page, " Limits:", limits.nano_cpus, limits.memory_bytes, limits.pids);
    });
    let log = container.log.clone().unwrap_or_default();
    page.section("Log Driver:", |page| {
        page.text(" Name:\t", &log.driver);
        page.section(" LogOpts:", |page| {
            log.options.iter().for_each(|(key, value)| page.line(&format!("  {key}:"), value));
        });
    });
    for (heading, list) in [("Secrets:", &container.secrets), ("Configs:", &container.configs)] {
        page.section(heading, |page| {
            for it in list {
                page.line(" Target:", &it.target);
                page.line("  Source:", format!("{} (version {})", it.source, it.content_version));
            }
        });
    }
}

fn amounts(page: &mut Page, heading: &str, nano_cpus: u64, memory: u64, pids: u64) {
    page.section(heading, |page| {
        if nano_cpus > 0 {
            page.line("  CPU:\t", nano_cpus as f64 / 1e9);
        }
        if memory > 0 {
            page.line("  Memory:", size::binary(memory));
        }
        page.count("  PIDs:\t", pids);
    });
}

pub fn node(
    node: &v1::Node,
    links: Option<&v1::NodeLinksResponse>,
    now: jiff::Timestamp,
) -> String {
    let Node { id, meta, spec, description, status, manager, tunnel: _ } = Node::new(node, None);
    let mut page = Page::default();
    page.line("ID:\t\t", id);
    page.labels(" - ", &spec.labels);
    page.line("Hostname:\t", description.hostname);
    page.line("Joined at:\t", meta.created_at);
    page.push("Status:");
    page.line(" State:\t\t", capitalize(status.state));
    page.text(" Message:\t", &status.message);
    page.line(" Availability:\t", capitalize(&spec.availability));
    page.span(" Down after:\t", node.spec.as_ref().and_then(|spec| spec.down_after));
    page.line(" Address:\t", status.addr);
    page.text(" Private Address:", &status.private_addr);
    if let Some(manager) = manager {
        page.push("Manager Status:");
        page.line(" Address:\t", manager.addr);
        page.line(" Raft Status:\t", capitalize(manager.reachability));
        page.line(" Leader:\t", if manager.leader { "Yes" } else { "No" });
    }
    page.push("Platform:");
    page.line(" Operating System:", description.platform.os);
    page.line(" Architecture:\t", description.platform.architecture);
    page.push("Resources:");
    page.line(" CPUs:\t\t", node.nano_cpus / 1_000_000_000);
    page.line(" Memory:\t", format!("{}MiB", node.memory_bytes >> 20));
    page.push("Plugins:");
    for kind in ["Log", "Network", "IPAM", "Volume"] {
        let plugins = description.engine.plugins.iter().filter(|it| it.kind == kind);
        let names = Vec::from_iter(plugins.map(|it| one_line(&it.name)));
        page.list(&format!(" {kind}:\t"), &names, ", ");
    }
    page.line("Engine Version:\t", description.engine.version);
    page.0.extend(node.tunnel.iter().flat_map(|own| tunnel::pretty(own, links, now)));
    page.finish() + "\n"
}

pub fn secret(secret: &v1::Secret) -> String {
    let (meta, spec) = (Meta::new(secret.meta.as_ref()), secret.spec.clone().unwrap_or_default());
    let mut page = Page::default();
    page.line("ID:\t", &secret.id);
    page.line("Name:\t", &spec.name);
    page.labels(" - ", &spec.labels);
    page.line("Created at:", meta.created_at);
    page.line("Updated at:", meta.updated_at);
    page.line("Version:", secret.content_version);
    for (name, version) in &secret.services {
        page.line("Used by:", format!("{name} (version {version})"));
    }
    let data = String::from_utf8_lossy(&spec.data);
    page.section("Data:", |page| data.lines().for_each(|line| page.push(line)));
    page.finish()
}

/// Lines with a name, a tab and a value. Apart from `line`, the methods leave out an empty value.
#[derive(Default)]
struct Page(Vec<String>);

impl Page {
    fn push(&mut self, line: impl Into<String>) {
        self.0.push(line.into());
    }

    fn line(&mut self, name: &str, value: impl Display) {
        self.push(format!("{name}\t{value}"));
    }

    fn text(&mut self, name: &str, text: &str) {
        self.0.extend((!text.is_empty()).then(|| format!("{name}\t{text}")));
    }

    fn list(&mut self, name: &str, items: &[String], separator: &str) {
        self.0.extend((!items.is_empty()).then(|| format!("{name}\t{}", items.join(separator))));
    }

    fn count(&mut self, name: &str, number: u64) {
        self.0.extend((number > 0).then(|| format!("{name}\t{number}")));
    }

    fn span(&mut self, name: &str, span: Option<ProtoDuration>) {
        self.0.extend(span.map(|span| format!("{name}\t{}", go_duration(nanos(Some(&span))))));
    }

    fn labels(&mut self, indent: &str, labels: &Labels) {
        let lines = labels.iter().map(|(key, value)| format!("{indent}{key}={value}"));
        self.section("Labels:", |page| page.0.extend(lines));
    }

    fn section(&mut self, heading: &str, fill: impl FnOnce(&mut Self)) {
        let start = self.0.len();
        fill(self);
        if self.0.len() > start {
            self.0.insert(start, heading.to_owned());
        }
    }

    /// Joins the lines, and escapes their control characters except for tabs.
    fn finish(self) -> String {
        let escape = |line: &String| Vec::from_iter(line.split('\t').map(one_line)).join("\t");
        Vec::from_iter(self.0.iter().map(escape)).join("\n")
    }
}
