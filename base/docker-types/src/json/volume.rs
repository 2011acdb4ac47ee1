//! Volumes.

use serde_json::Value;
use weft_proto::v1;

use super::label_text;
use crate::{
    object::Labels,
    objects,
    report::Report,
    row::{Columns, Row},
    text::{size::human, time::rfc3339},
    values,
};

/// Docker's text for a value that was not asked for.
const UNKNOWN: &str = "N/A";

/// `weft volume ls`
pub const COLUMNS: Columns = Columns {
    shown: &[("Driver", "DRIVER"), ("Name", "VOLUME NAME")],
    more: &[
        ("Availability", "AVAILABILITY"),
        ("Group", "GROUP"),
        ("Labels", "LABELS"),
        ("Links", "LINKS"),
        ("Mountpoint", "MOUNTPOINT"),
        ("Scope", "SCOPE"),
        ("Size", "SIZE"),
        ("Status", "STATUS"),
    ],
    id: "Name",
};

/// `weft volume ls` on a manager.
pub const CLUSTER_COLUMNS: Columns = Columns {
    shown: &[
        ("Driver", "DRIVER"),
        ("Name", "VOLUME NAME"),
        ("Node", "NODE"),
        ("Size", "SIZE"),
        ("UsedBy", "USED BY"),
    ],
    more: &[
        ("Availability", "AVAILABILITY"),
        ("Group", "GROUP"),
        ("Labels", "LABELS"),
        ("Links", "LINKS"),
        ("Mountpoint", "MOUNTPOINT"),
        ("Scope", "SCOPE"),
        ("Services", "SERVICES"),
        ("Status", "STATUS"),
    ],
    id: "Name",
};

/// Adds the node of a volume and its users to its row.
pub fn add_place(
    row: &mut Row,
    volume: &v1::Volume,
    node: &str,
    binding: Option<&v1::VolumeBinding>,
) {
    if let Some(binding) = binding.filter(|it| it.node_state != "ready") {
        row.table.insert("Node".into(), format!("{node} ({})", binding.node_state));
    }
    let services = binding.map_or(&[][..], |binding| &binding.services);
    let mut users = [services, &volume.users].concat();
    users.sort();
    users.dedup();
    row.fields.insert("Node".into(), node.into());
    row.fields.insert("Services".into(), services.join(",").into());
    row.fields.insert("UsedBy".into(), users.join(",").into());
}

/// Formats a volume as a row. `sized` is whether its size is known.
pub fn row(volume: &v1::Volume, sized: bool) -> Row {
    let mut row = Row::new([
        ("Availability", UNKNOWN.to_owned()),
        ("Driver", driver(volume).to_owned()),
        ("Group", UNKNOWN.to_owned()),
        ("Labels", label_text(&volume.labels)),
        ("Links", volume.used_by.len().to_string()),
        ("Mountpoint", volume.mountpoint.clone()),
        ("Name", volume.name.clone()),
        ("Scope", scope(volume).to_owned()),
        (
            "Size",
            if sized && volume.driver.is_empty() { human(volume.size) } else { UNKNOWN.to_owned() },
        ),
        ("Status", UNKNOWN.to_owned()),
    ]);
    row.labels = volume.labels.clone();
    row
}

objects! {
    pub struct Volume {
        "CreatedAt" created_at: String,
        "Driver" driver: String,
        "Labels" labels: Labels,
        "Mountpoint" mountpoint: String,
        "Name" name: String,
        "Options" options: Labels,
        "Scope" scope: &'static str,
        /// Comes from the driver.
        "Status" status: Option<Value> [omitempty],
        "UsageData" usage: Option<Usage> [omitempty],
        "Binding" binding: Option<Binding> [omitempty],
    }

    pub struct Usage {
        "RefCount" users: usize,
        "Size" size: u64,
    }

    pub struct Binding {
        "Generation" generation: u64,
        "Node" node: String,
        "NodeID" node_id: String,
        "Services" services: Vec<String>,
    }

    pub struct Create: Read {
        "Driver" driver: String,
        "Name" name: String,
        "Labels" labels: Labels,
        "DriverOpts" options: Labels,
    }
}

impl Volume {
    pub fn new(volume: v1::Volume) -> Self {
        Self {
            created_at: rfc3339(volume.created.as_ref()),
            driver: driver(&volume).into(),
            scope: scope(&volume),
            labels: volume.labels,
            mountpoint: volume.mountpoint,
            name: volume.name,
            options: volume.options,
            status: volume.status.parse().ok(),
            usage: None,
            binding: None,
        }
    }

    pub fn with_usage(volume: v1::Volume) -> Self {
        // A bound volume is not dangling, also while its service has no container.
        let users = volume.used_by.len().max(is_kept(&volume).into());
        Self { usage: Some(Usage { users, size: volume.size }), ..Self::new(volume) }
    }
}

impl Binding {
    pub fn new(binding: v1::VolumeBinding) -> Self {
        let v1::VolumeBinding { generation, node_hostname: node, node_id, services, .. } = binding;
        Self { generation, node, node_id, services }
    }
}

impl Create {
    pub fn into_proto(self, report: &mut Report) -> v1::CreateVolumeRequest {
        let Self { driver, name, labels, options } = self;
        let driver = report.parsed("Driver", &driver, values::mount::plugin).unwrap_or_default();
        v1::CreateVolumeRequest { name, driver, labels, options, request_id: String::new() }
    }
}

pub fn driver(volume: &v1::Volume) -> &str {
    if volume.driver.is_empty() { "local" } else { &volume.driver }
}

/// Whether the volume has this driver, whose tag `latest` may be left out.
pub fn has_driver(volume: &v1::Volume, name: &str) -> bool {
    let own = driver(volume);
    own.eq_ignore_ascii_case(name) || own.strip_suffix(":latest") == Some(name)
}

fn scope(volume: &v1::Volume) -> &'static str {
    if volume.global { "global" } else { "local" }
}

/// Returns whether a volume is in use even without a container, because it has a service's data.
pub fn is_kept(volume: &v1::Volume) -> bool {
    volume.kept || volume.bound
}
