//! Containers.

mod host;
mod options;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde_json::{Map, Value, json};
use weft_proto::v1;

use super::{Trunc, address, label_text, object, of_family, prefix};
use crate::{
    row::{Columns, Row},
    text::time::{ago, human, rfc3339, timestamp},
};

/// Maximum characters of a command in lists.
const SHOWN_COMMAND: usize = 20;

/// `weft ps`
pub const COLUMNS: Columns = Columns {
    shown: COLUMNS_WITH_SIZE.shown.split_at(COLUMNS_WITH_SIZE.shown.len() - 1).0,
    ..COLUMNS_WITH_SIZE
};

/// `weft ps --size`
pub const COLUMNS_WITH_SIZE: Columns = Columns {
    shown: &[
        ("ID", "CONTAINER ID"),
        ("Image", "IMAGE"),
        ("Command", "COMMAND"),
        ("RunningFor", "CREATED"),
        ("Status", "STATUS"),
        ("Ports", "PORTS"),
        ("Names", "NAMES"),
        ("Size", "SIZE"),
    ],
    more: &[
        ("CreatedAt", "CREATED AT"),
        ("Labels", "LABELS"),
        ("LocalVolumes", "LOCAL VOLUMES"),
        ("Mounts", "MOUNTS"),
        ("Networks", "NETWORKS"),
        ("Size", "SIZE"),
        ("State", "STATE"),
    ],
    id: "ID",
};

/// Formats a container as a row.
pub fn row(container: &v1::Container, now: Timestamp, trunc: Trunc) -> Row {
    let networks: Vec<&str> =
        container.networks.iter().map(|network| network.network_name.as_str()).collect();
    let volumes = mounts(container).iter().filter(|mount| mount.r#type == "volume");
    let mut row = Row::new([
        ("Command", command(&container.args, trunc)),
        ("CreatedAt", rfc3339(container.created_at.as_ref())),
        ("ID", trunc.id(&container.id)),
        ("Image", container.image.clone()),
        ("Labels", label_text(&container.labels)),
        ("LocalVolumes", volumes.count().to_string()),
        ("Mounts", mount_names(container, trunc)),
        ("Names", container.name.clone()),
        ("Networks", networks.join(",")),
        ("Ports", ports(container)),
        ("RunningFor", ago(container.created_at.as_ref(), now)),
        ("Size", "0B".to_owned()),
        ("State", container.status.clone()),
        ("Status", status(container, now)),
    ]);
    row.labels = container.labels.clone();
    row
}

fn command(args: &[String], trunc: Trunc) -> String {
    let text = args.join(" ");
    match trunc {
        Trunc::Yes if text.chars().count() > SHOWN_COMMAND => {
            let head: String = text.chars().take(SHOWN_COMMAND - 1).collect();
            format!("\"{head}…\"")
        }
        Trunc::Yes | Trunc::No => format!("\"{text}\""),
    }
}

fn status(container: &v1::Container, now: Timestamp) -> String {
    let exit = container.exit_code.unwrap_or(0);
    match container.status.as_str() {
        "running" | "paused" => {
            let since = container.started_at.as_ref().and_then(timestamp);
            let seconds = since.map_or(0, |since| now.as_second() - since.as_second());
            let health = match container.health.as_ref().map(|health| health.status.as_str()) {
                _ if container.status == "paused" => " (Paused)".to_owned(),
                None | Some("" | "none") => String::new(),
                Some("starting") => " (health: starting)".to_owned(),
                Some(status) => format!(" ({status})"),
            };
            format!("Up {}{health}", human(seconds))
        }
        "restarting" => format!("Restarting ({exit}) {}", ago(container.finished_at.as_ref(), now))
            .trim_end()
            .to_owned(),
        "exited" => {
            let when = ago(container.finished_at.as_ref(), now);
            format!("Exited ({exit}) {when}").trim_end().to_owned()
        }
        other => super::node::capitalize(other),
    }
}

/// Formats the host side of a port binding: `0.0.0.0:8080`, `[::]:8080`.
pub fn host_address(port: &v1::PortBinding) -> String {
    match port.host_ip.as_str() {
        v6 if v6.contains(':') => format!("[{v6}]:{}", port.host_port),
        v4 => format!("{v4}:{}", port.host_port),
    }
}

/// Formats published and exposed ports like Docker; consecutive ports are merged into ranges.
fn ports(container: &v1::Container) -> String {
    // Stopped containers have no open ports.
    if !matches!(container.status.as_str(), "running" | "paused") {
        return String::new();
    }
    let published: BTreeSet<(u32, &str)> =
        container.ports.iter().map(|port| (port.container_port, port.protocol.as_str())).collect();
    let mut bindings: Vec<&v1::PortBinding> = container.ports.iter().collect();
    bindings.sort_by_key(|port| {
        (port.protocol.clone(), port.host_ip.contains(':'), port.host_ip.clone(), port.host_port)
    });
    let mut parts: Vec<String> =
        merge_ranges(&bindings).iter().map(|run| published_text(run)).collect();
    for exposed in &container.exposed {
        let (ports, protocol) = exposed.split_once('/').unwrap_or((exposed, "tcp"));
        let port = ports.parse().unwrap_or(0);
        if !published.contains(&(port, protocol)) {
            parts.push(format!("{ports}/{protocol}"));
        }
    }
    parts.join(", ")
}

/// Groups bindings with consecutive host and container ports.
fn merge_ranges<'a>(bindings: &[&'a v1::PortBinding]) -> Vec<Vec<&'a v1::PortBinding>> {
    let mut runs: Vec<Vec<&v1::PortBinding>> = Vec::new();
    for binding in bindings {
        let follows = |last: &v1::PortBinding| {
            last.host_ip == binding.host_ip
                && last.protocol == binding.protocol
                && last.host_port + 1 == binding.host_port
                && last.container_port + 1 == binding.container_port
        };
        match runs.last_mut() {
            Some(run) if run.last().is_some_and(|last| follows(last)) => run.push(binding),
            _ => runs.push(vec![binding]),
        }
    }
    runs
}

fn published_text(run: &[&v1::PortBinding]) -> String {
    let (Some(first), Some(last)) = (run.first(), run.last()) else { return String::new() };
    let span = |first: u32, last: u32| {
        if first == last { first.to_string() } else { format!("{first}-{last}") }
    };
    let ip = if first.host_ip.contains(':') {
        format!("[{}]", first.host_ip)
    } else {
        first.host_ip.clone()
    };
    format!(
        "{ip}:{}->{}/{}",
        span(first.host_port, last.host_port),
        span(first.container_port, last.container_port),
        first.protocol
    )
}

/// Returns the mounts. 0.1.0 only reports those that were asked for.
pub fn mounts(container: &v1::Container) -> &[v1::Mount] {
    let spec = container.run.as_ref().and_then(|run| run.container.as_ref());
    let requested = spec.map_or(&[][..], |spec| &spec.mounts);
    if container.mounts.is_empty() { requested } else { &container.mounts }
}

fn mount_names(container: &v1::Container, trunc: Trunc) -> String {
    /// Maximum characters of a path in lists.
    const SHOWN: usize = 15;
    let sources = mounts(container).iter().map(|mount| &mount.source);
    let shown = sources.filter(|source| !source.is_empty()).map(|source| match trunc {
        Trunc::Yes if source.chars().count() > SHOWN => {
            format!("{}…", source.chars().take(SHOWN - 1).collect::<String>())
        }
        Trunc::Yes | Trunc::No => source.clone(),
    });
    shown.collect::<Vec<_>>().join(",")
}

/// Formats a container with all details.
pub fn inspect(container: &v1::Container) -> Value {
    let (path, args) = match container.args.split_first() {
        Some((path, args)) => (path.clone(), args.to_vec()),
        None => (String::new(), Vec::new()),
    };
    let mut value = json!({
        "Id": container.id,
        "Created": rfc3339(container.created_at.as_ref()),
        "Path": path,
        "Args": args,
        "State": state(container),
        "Image": if container.image_id.is_empty() { &container.image } else { &container.image_id },
        "ResolvConfPath": container.resolv_conf_path,
        "HostnamePath": container.hostname_path,
        "HostsPath": container.hosts_path,
        "LogPath": container.log_path,
        "Name": format!("/{}", container.name),
        "RestartCount": container.restart_count,
        "Driver": "overlayfs",
        "Platform": "linux",
        "MountLabel": "",
        "ProcessLabel": "",
        "AppArmorProfile": container.apparmor_profile,
        "ExecIDs": null,
        "GraphDriver": {"Name": "overlayfs", "Data": null},
        "HostConfig": host::host_config(container),
        "Mounts": host::mount_points(container),
        "Config": config(container),
        "NetworkSettings": network_settings(container),
    });
    if !container.node_id.is_empty() {
        // Paths and process IDs refer to another host.
        value["Node"] = json!({"ID": container.node_id, "Name": container.node_hostname});
    }
    value
}

fn state(container: &v1::Container) -> Value {
    let status = container.status.as_str();
    let mut state = json!({
        "Status": status,
        "Running": matches!(status, "running" | "paused" | "restarting"),
        "Paused": status == "paused",
        "Restarting": status == "restarting",
        "OOMKilled": container.oom_killed,
        "Dead": status == "dead",
        "Pid": container.pid,
        "ExitCode": container.exit_code.unwrap_or(0),
        "Error": container.error,
        "StartedAt": rfc3339(container.started_at.as_ref()),
        "FinishedAt": rfc3339(container.finished_at.as_ref()),
    });
    if let Some(health) = &container.health {
        let log = health.log.iter().map(|probe| {
            json!({
                "Start": rfc3339(probe.started_at.as_ref()),
                "End": rfc3339(probe.finished_at.as_ref()),
                "ExitCode": probe.exit_code,
                "Output": probe.output,
            })
        });
        state["Health"] = json!({
            "Status": health.status,
            "FailingStreak": health.failing_streak,
            "Log": log.collect::<Vec<_>>(),
        });
    }
    state
}

/// Returns the specs; the first is empty for a task's container. 0.1.0 only reports the first.
fn run_specs(container: &v1::Container) -> (v1::RunSpec, v1::ContainerSpec) {
    let run = container.run.clone().unwrap_or_default();
    let spec = container.spec.as_ref().or(run.container.as_ref()).cloned().unwrap_or_default();
    (run, spec)
}

fn config(container: &v1::Container) -> Value {
    let (_, spec) = run_specs(container);
    let entrypoint = match spec.entrypoint.is_empty() {
        true => Value::Null,
        false => spec.entrypoint.clone().into(),
    };
    let mut config = json!({
        "Hostname": container.hostname,
        "User": container.user,
        "AttachStdin": spec.open_stdin,
        "AttachStdout": true,
        "AttachStderr": true,
        "StdinOnce": spec.open_stdin,
        "Domainname": "",
        "Volumes": host::anonymous_volumes(container),
        "OnBuild": null,
        "StopTimeout": spec.stop_grace_period.map(|grace| grace.seconds),
        "Tty": spec.tty,
        "OpenStdin": spec.open_stdin,
        "Env": container.env,
        "Cmd": container.args.strip_prefix(&spec.entrypoint[..]).unwrap_or(&container.args),
        "Entrypoint": entrypoint,
        "Image": container.image,
        "WorkingDir": container.workdir,
        "Labels": object(&container.labels),
    });
    let exposed: Map<String, Value> = container
        .exposed
        .iter()
        .cloned()
        .chain(container.ports.iter().map(|p| format!("{}/{}", p.container_port, p.protocol)))
        .map(|port| (port, json!({})))
        .collect();
    if !exposed.is_empty() {
        config["ExposedPorts"] = Value::Object(exposed);
    }
    if spec.stop_signal != 0 {
        config["StopSignal"] = spec.stop_signal.to_string().into();
    }
    if let Some(health) = &spec.health {
        config["Healthcheck"] = super::process::HealthConfig::new(health).into();
    }
    config
}

pub use super::process::signal_name;

/// Returns the published ports by container port.
fn bindings(container: &v1::Container) -> Map<String, Value> {
    let mut by_port: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for port in &container.ports {
        let key = format!("{}/{}", port.container_port, port.protocol);
        let binding = json!({"HostIp": port.host_ip, "HostPort": port.host_port.to_string()});
        by_port.entry(key).or_default().push(binding);
    }
    by_port.into_iter().map(|(key, bindings)| (key, Value::Array(bindings))).collect()
}

fn network_settings(container: &v1::Container) -> Value {
    // A sandbox has the ID of its container.
    let sandbox = if container.netns_path.is_empty() { "" } else { &container.id };
    let networks: Map<String, Value> = container
        .networks
        .iter()
        .map(|network| (network.network_name.clone(), endpoint(network)))
        .collect();
    let mut ports = bindings(container);
    for exposed in &container.exposed {
        ports.entry(exposed.clone()).or_insert(Value::Null);
    }
    // Old scripts read the fields of the default bridge from here.
    let bridge = container.networks.iter().find(|network| network.network_name == "bridge");
    let bridge = bridge.map_or_else(|| endpoint(&v1::ContainerNetwork::default()), endpoint);
    let mut settings = json!({
        "SandboxID": sandbox,
        "SandboxKey": container.netns_path,
        "Ports": ports,
        "Networks": networks,
    });
    for field in [
        "EndpointID",
        "Gateway",
        "GlobalIPv6Address",
        "GlobalIPv6PrefixLen",
        "IPAddress",
        "IPPrefixLen",
        "IPv6Gateway",
        "MacAddress",
    ] {
        settings[field] = bridge[field].clone();
    }
    settings
}

fn endpoint(network: &v1::ContainerNetwork) -> Value {
    let (v4, v6) = (of_family(&network.addresses, false), of_family(&network.addresses, true));
    json!({
        "IPAMConfig": null,
        "Links": null,
        "Aliases": network.aliases,
        "MacAddress": network.mac_address,
        "DriverOpts": null,
        "NetworkID": network.network_id,
        "EndpointID": network.endpoint_id,
        "Gateway": address(of_family(&network.gateways, false)),
        "IPAddress": address(v4),
        "IPPrefixLen": prefix(v4),
        "IPv6Gateway": address(of_family(&network.gateways, true)),
        "GlobalIPv6Address": address(v6),
        "GlobalIPv6PrefixLen": prefix(v6),
        "DNSNames": network.aliases,
        "InterfaceName": network.interface,
    })
}
