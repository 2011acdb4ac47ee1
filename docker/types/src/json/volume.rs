//! Volumes.

use serde_json::{Value, json};
use weft_proto::v1;

use super::{label_text, object};
use crate::{
    row::{Columns, Row},
    text::{size::human, time::rfc3339},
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

/// `weft volume ls` in a cluster with bound volumes.
pub const BOUND_COLUMNS: Columns = Columns {
    shown: &[
        ("Driver", "DRIVER"),
        ("Name", "VOLUME NAME"),
        ("Node", "NODE"),
        ("Services", "SERVICES"),
    ],
    ..COLUMNS
};

/// Adds the fields of a volume's binding to its row; they are empty without one.
pub fn add_binding(row: &mut Row, binding: Option<&v1::VolumeBinding>) {
    let v1::VolumeBinding { node_hostname, node_state, services, .. } =
        binding.cloned().unwrap_or_default();
    if binding.is_some() && node_state != "ready" {
        row.table.insert("Node".into(), format!("{node_hostname} ({node_state})"));
    }
    row.fields.insert("Node".into(), node_hostname.into());
    row.fields.insert("Services".into(), services.join(",").into());
}

/// Formats the binding of a volume.
pub fn binding(binding: &v1::VolumeBinding) -> Value {
    json!({
        "Generation": binding.generation,
        "Node": binding.node_hostname,
        "NodeID": binding.node_id,
        "Services": binding.services,
    })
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

/// Formats a volume with all details.
pub fn inspect(volume: &v1::Volume) -> Value {
    let mut value = json!({
        "CreatedAt": rfc3339(volume.created.as_ref()),
        "Driver": driver(volume),
        "Labels": object(&volume.labels),
        "Mountpoint": volume.mountpoint,
        "Name": volume.name,
        "Options": object(&volume.options),
        "Scope": scope(volume),
    });
    if let Ok(status) = serde_json::from_str::<Value>(&volume.status) {
        value["Status"] = status;
    }
    value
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
