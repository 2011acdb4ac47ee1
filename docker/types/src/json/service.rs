//! Services.

use serde_json::{Value, json};
use weft_proto::v1::{self, service_mode::Mode};

use super::{
    Trunc, label_text, meta, mount::mount, nanos_value, object, port, printable, rollout, secret,
};
use crate::{
    protobuf::nanos,
    row::{Columns, Row},
    text::time::{go_duration, rfc3339},
};

/// `weft service ls`
pub const COLUMNS: Columns = Columns {
    shown: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Mode", "MODE"),
        ("Replicas", "REPLICAS"),
        ("Image", "IMAGE"),
        ("Ports", "PORTS"),
    ],
    more: &[("Labels", "LABELS")],
    id: "ID",
};

/// Returns the mode in Docker's terms.
pub fn mode(spec: &v1::ServiceSpec) -> &'static str {
    match spec.mode.as_ref().and_then(|mode| mode.mode.as_ref()) {
        Some(Mode::Global(_)) => "global",
        Some(Mode::ReplicatedJob(_)) => "replicated job",
        Some(Mode::GlobalJob(_)) => "global job",
        Some(Mode::Replicated(_)) | None => "replicated",
    }
}

/// Returns the requested number of replicas; `None` for a global service.
pub fn replicas(spec: &v1::ServiceSpec) -> Option<u32> {
    match spec.mode.as_ref().and_then(|mode| mode.mode.as_ref()) {
        Some(Mode::Global(_) | Mode::GlobalJob(_)) => None,
        Some(Mode::ReplicatedJob(job)) => Some(job.total_completions),
        Some(Mode::Replicated(replicated)) => Some(replicated.replicas),
        None => Some(1),
    }
}

/// Returns whether the tasks are meant to end.
pub fn is_job(spec: &v1::ServiceSpec) -> bool {
    matches!(
        spec.mode.and_then(|mode| mode.mode),
        Some(Mode::ReplicatedJob(_) | Mode::GlobalJob(_))
    )
}

/// Returns the limit for the running tasks of a job, if it has one.
fn max_concurrent(spec: &v1::ServiceSpec) -> Option<u32> {
    match spec.mode?.mode? {
        Mode::ReplicatedJob(job) if job.max_concurrent > 0 => Some(job.max_concurrent),
        _ => None,
    }
}

fn mode_value(spec: &v1::ServiceSpec) -> Value {
    match (replicas(spec), is_job(spec)) {
        (Some(replicas), false) => json!({"Replicated": {"Replicas": replicas}}),
        (Some(total), true) => {
            let most = max_concurrent(spec).unwrap_or(total);
            json!({"ReplicatedJob": {"MaxConcurrent": most, "TotalCompletions": total}})
        }
        (None, false) => json!({"Global": {}}),
        (None, true) => json!({"GlobalJob": {}}),
    }
}

pub fn replicas_text(service: &v1::Service, spec: &v1::ServiceSpec) -> String {
    let wanted = replicas(spec).unwrap_or(service.desired_tasks);
    let most = spec.placement.as_ref().map_or(0, |placement| placement.max_replicas_per_node);
    let running = service.running_tasks;
    if is_job(spec) {
        let completed = service.completed_tasks;
        let due = wanted.saturating_sub(completed).min(max_concurrent(spec).unwrap_or(wanted));
        format!("{running}/{due} ({completed}/{wanted} completed)")
    } else if most == 0 {
        format!("{running}/{wanted}")
    } else {
        format!("{running}/{wanted} (max {most} per node)")
    }
}

/// Returns the name of the image with its digest, as Docker stores it.
pub fn pinned_image(container: &v1::ContainerSpec) -> String {
    match &container.image_pin {
        Some(pin) if !pin.digest.is_empty() && !container.image.contains('@') => {
            format!("{}@{}", container.image, pin.digest)
        }
        _ => container.image.clone(),
    }
}

fn image(spec: &v1::ServiceSpec) -> &str {
    spec.container.as_ref().map_or("", |container| &container.image)
}

/// Formats a service as a row.
pub fn row(service: &v1::Service, trunc: Trunc) -> Row {
    let spec = service.spec.clone().unwrap_or_default();
    let mut row = Row::new([
        ("ID", trunc.id(&service.id)),
        ("Image", image(&spec).to_owned()),
        ("Labels", label_text(&spec.labels)),
        ("Mode", mode(&spec).to_owned()),
        ("Name", spec.name.clone()),
        ("Ports", port::text(&service.ports)),
        ("Replicas", replicas_text(service, &spec)),
    ]);
    row.labels = spec.labels.clone();
    row
}

/// Formats a service with all details.
pub fn inspect(service: &v1::Service) -> Value {
    let (version, created, updated) = meta(service.meta.as_ref());
    let spec = service.spec.clone().unwrap_or_default();
    let vips: Vec<Value> = service
        .virtual_ips
        .iter()
        .flat_map(|vip| {
            vip.addresses
                .iter()
                .map(|addr| json!({"NetworkID": vip.network_id, "Addr": addr}))
                .collect::<Vec<_>>()
        })
        .collect();
    let mut value = json!({
        "ID": service.id,
        "Version": version,
        "CreatedAt": created,
        "UpdatedAt": updated,
        "Spec": spec_value(&spec),
    });
    if let Some(previous) = &service.previous_spec {
        value["PreviousSpec"] = spec_value(previous);
    }
    let mut endpoint = port::with_ports(json!({"Spec": endpoint_spec(&spec)}), &service.ports);
    if !vips.is_empty() {
        endpoint["VirtualIPs"] = vips.into();
    }
    value["Endpoint"] = endpoint;
    if let Some(status) = service.update_status.as_ref().filter(|s| !s.state.is_empty()) {
        value["UpdateStatus"] = json!({
            "State": status.state,
            "StartedAt": rfc3339(status.started_at.as_ref()),
            "CompletedAt": rfc3339(status.completed_at.as_ref()),
            "Message": status.message,
        });
    }
    value["ServiceStatus"] = json!({
        "RunningTasks": service.running_tasks,
        "DesiredTasks": replicas(&spec).unwrap_or(service.desired_tasks),
    });
    if is_job(&spec) {
        value["ServiceStatus"]["CompletedTasks"] = service.completed_tasks.into();
        value["JobStatus"] = json!({"JobIteration": {"Index": service.spec_version}});
    }
    if !service.warnings.is_empty() {
        value["Warnings"] = json!(service.warnings);
    }
    if let Some(stuck) = &service.stuck {
        value["Stuck"] = json!({"Reason": stuck.reason, "Hint": stuck.hint});
    }
    value
}

fn endpoint_spec(spec: &v1::ServiceSpec) -> Value {
    let mut value = port::with_ports(json!({"Mode": endpoint_mode(spec)}), &spec.ports);
    if spec.drain_timeout.is_some() {
        value["DrainTimeout"] = nanos_value(spec.drain_timeout.as_ref());
    }
    value
}

fn endpoint_mode(spec: &v1::ServiceSpec) -> &'static str {
    match spec.endpoint_mode() {
        v1::EndpointMode::Unspecified | v1::EndpointMode::Vip => "vip",
        v1::EndpointMode::Dnsrr => "dnsrr",
    }
}

fn spec_value(spec: &v1::ServiceSpec) -> Value {
    let container = spec.container.clone().unwrap_or_default();
    let limits = container.limits.unwrap_or_default();
    let networks: Vec<Value> = spec
        .networks
        .iter()
        .map(|network| json!({"Target": network.network, "Aliases": network.aliases}))
        .collect();
    let mut value = json!({
        "Name": spec.name,
        "Labels": object(&spec.labels),
        "TaskTemplate": {
            "ContainerSpec": container_spec(&container),
            "Resources": {"Limits": {
                "NanoCPUs": limits.nano_cpus,
                "MemoryBytes": limits.memory_bytes,
                "Pids": limits.pids,
            }},
            "Networks": networks,
        },
        "Mode": mode_value(spec),
        "EndpointSpec": endpoint_spec(spec),
    });
    if let Some(reserved) = spec.reservations {
        value["TaskTemplate"]["Resources"]["Reservations"] =
            json!({"NanoCPUs": reserved.nano_cpus, "MemoryBytes": reserved.memory_bytes});
    }
    if let Some(log) = &container.log {
        value["TaskTemplate"]["LogDriver"] = json!({"Name": log.driver, "Options": log.options});
    }
    if let Some(swap) = crate::values::swap::swap_alone(&container) {
        value["TaskTemplate"]["Resources"]["SwapBytes"] = swap.into();
    }
    if let Some(restart) = &spec.restart {
        value["TaskTemplate"]["RestartPolicy"] = json!({
            "Condition": condition(restart.condition()),
            "Delay": nanos_value(restart.delay.as_ref()),
            "MaxAttempts": restart.max_attempts,
            "Window": nanos_value(restart.window.as_ref()),
        });
    }
    if let Some(placement) = &spec.placement {
        let preferences: Vec<Value> = placement
            .preferences
            .iter()
            .map(|text| {
                let key = text.strip_prefix("spread=").unwrap_or(text);
                json!({"Spread": {"SpreadDescriptor": key}})
            })
            .collect();
        value["TaskTemplate"]["Placement"] = json!({
            "Constraints": placement.constraints,
            "Preferences": preferences,
            "MaxReplicas": placement.max_replicas_per_node,
        });
    }
    rollout::add_values(spec, &mut value);
    value
}

/// Formats a container spec like Docker's `ContainerSpec`.
pub fn container_spec(container: &v1::ContainerSpec) -> Value {
    let mut value = json!({"Image": pinned_image(container)});
    let lists = [
        // As in Docker's API, `Command` is the entrypoint.
        ("Command", &container.entrypoint),
        ("Args", &container.args),
        ("Env", &container.env),
        ("Groups", &container.groups),
        ("Hosts", &container.hosts),
    ];
    for (key, list) in lists {
        if !list.is_empty() {
            value[key] = list.clone().into();
        }
    }
    let texts =
        [("Hostname", &container.hostname), ("Dir", &container.workdir), ("User", &container.user)];
    for (key, text) in texts {
        if !text.is_empty() {
            value[key] = text.clone().into();
        }
    }
    if !container.labels.is_empty() {
        value["Labels"] = object(&container.labels);
    }
    if !container.mounts.is_empty() {
        value["Mounts"] = container.mounts.iter().map(mount).collect();
    }
    if container.stop_grace_period.is_some() {
        value["StopGracePeriod"] = nanos_value(container.stop_grace_period.as_ref());
    }
    if !(container.dns.is_empty()
        && container.dns_search.is_empty()
        && container.dns_options.is_empty())
    {
        value["DNSConfig"] = json!({
            "Nameservers": container.dns,
            "Search": container.dns_search,
            "Options": container.dns_options,
        });
    }
    secret::add_references(container, &mut value);
    add_security(container, &mut value);
    if let Some(health) = &container.health {
        value["Healthcheck"] = super::container::healthcheck(health);
    }
    value
}

fn add_security(container: &v1::ContainerSpec, value: &mut Value) {
    let lists = [("CapabilityAdd", &container.cap_add), ("CapabilityDrop", &container.cap_drop)];
    for (key, list) in lists {
        if !list.is_empty() {
            value[key] = list.clone().into();
        }
    }
    for (key, set) in
        [("Init", container.init), ("TTY", container.tty), ("ReadOnly", container.read_only)]
    {
        if set {
            value[key] = true.into();
        }
    }
    if container.oom_score_adj != 0 {
        value["OomScoreAdj"] = container.oom_score_adj.into();
    }
    if container.stop_signal != 0 {
        value["StopSignal"] = container.stop_signal.to_string().into();
    }
    if !container.sysctls.is_empty() {
        value["Sysctls"] = object(&container.sysctls);
    }
    if !container.ulimits.is_empty() {
        value["Ulimits"] = container.ulimits.iter().map(super::container::ulimit).collect();
    }
}

fn condition(condition: v1::RestartCondition) -> &'static str {
    match condition {
        v1::RestartCondition::Unspecified | v1::RestartCondition::Any => "any",
        v1::RestartCondition::OnFailure => "on-failure",
        v1::RestartCondition::None => "none",
    }
}

/// Formats a service for `--pretty`.
pub fn pretty(service: &v1::Service) -> String {
    let spec = service.spec.clone().unwrap_or_default();
    let container = spec.container.clone().unwrap_or_default();
    let mut lines = vec![format!("ID:\t\t{}", service.id), format!("Name:\t\t{}", spec.name)];
    if !spec.labels.is_empty() {
        lines.push("Labels:".to_owned());
        lines.extend(spec.labels.iter().map(|(key, value)| format!(" {key}={value}")));
    }
    lines.push(format!("Service Mode:\t{}", super::node::capitalize(mode(&spec))));
    if let Some(replicas) = replicas(&spec) {
        lines.push(format!(" Replicas:\t{replicas}"));
    }
    if let Some(status) = service.update_status.as_ref().filter(|s| !s.state.is_empty()) {
        lines.push("UpdateStatus:".to_owned());
        lines.push(format!(" State:\t\t{}", status.state));
        lines.push(format!(" Message:\t{}", status.message));
    }
    lines.extend(spec.placement.iter().flat_map(super::pretty::placement));
    lines.extend(
        spec.restart.iter().flat_map(|it| super::pretty::restart(it, condition(it.condition()))),
    );
    lines.extend(rollout::lines(&spec));
    lines.push("ContainerSpec:".to_owned());
    lines.push(format!(" Image:\t\t{}", pinned_image(&container)));
    if !container.entrypoint.is_empty() {
        lines.push(format!(" Entrypoint:\t{}", container.entrypoint.join(" ")));
    }
    if !container.args.is_empty() {
        lines.push(format!(" Args:\t\t{}", container.args.join(" ")));
    }
    if !container.env.is_empty() {
        lines.push(format!(" Env:\t\t{}", container.env.join(" ")));
    }
    if let Some(health) = &container.health {
        lines.extend(health_lines(health));
    }
    lines.extend(super::pretty::container(&spec, &container));
    lines.extend(secret::reference_lines(&container));
    if !spec.networks.is_empty() {
        let names: Vec<&str> = spec.networks.iter().map(|n| n.network.as_str()).collect();
        lines.push(format!("Networks:\t{}", names.join(" ")));
    }
    lines.push(format!("Endpoint Mode:\t{}", endpoint_mode(&spec)));
    if !service.ports.is_empty() {
        lines.push(format!("Ports:\t\t{}", port::text(&service.ports)));
    }
    if let Some(stuck) = &service.stuck {
        lines.push(format!("Stuck:\t\t{}", stuck.reason));
    }
    lines.extend(super::pretty::end(service, &spec));
    let text: Vec<String> = lines.iter().map(|line| printable(line)).collect();
    text.join("\n") + "\n"
}

/// Formats a health check; values left to the node's defaults are omitted.
fn health_lines(health: &v1::Health) -> Vec<String> {
    let mut lines = vec![" Healthcheck:".to_owned()];
    if !health.test.is_empty() {
        lines.push(format!("  Test:\t\t{}", health.test.join(" ")));
    }
    let spans = [
        ("Interval:\t", &health.interval),
        ("Timeout:\t", &health.timeout),
        ("Start period:\t", &health.start_period),
        ("Start interval:\t", &health.start_interval),
    ];
    let set = spans.iter().filter(|(_, span)| nanos(span.as_ref()) > 0);
    lines.extend(set.map(|(name, span)| format!("  {name}{}", go_duration(nanos(span.as_ref())))));
    if health.retries > 0 {
        lines.push(format!("  Retries:\t{}", health.retries));
    }
    lines
}
