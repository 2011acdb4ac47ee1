//! Containers: here their rows in `weft ps`. [`settings`] declares `Config` and `HostConfig`,
//! [`show`] and [`create`] convert them from and to a spec, and [`details`] adds the state.

pub mod create;
pub mod details;
pub mod settings;
pub mod show;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use jiff::Timestamp;
use weft_proto::v1;

use super::{Trunc, label_text};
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

pub fn is_stopped(container: &v1::Container) -> bool {
    matches!(container.status.as_str(), "created" | "exited" | "dead")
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

/// Returns the mounts; before the runtime has the container, those that were asked for.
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
