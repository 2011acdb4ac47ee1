//! Managed plugins.

use serde_json::{Value, json};
use weft_proto::v1;

use crate::row::{Columns, Row};

/// Characters of a truncated ID and description, as in Docker.
const ID: usize = 12;
const DESCRIPTION: usize = 45;

/// `weft plugin ls`
pub const COLUMNS: Columns = Columns {
    shown: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Description", "DESCRIPTION"),
        ("Enabled", "ENABLED"),
    ],
    more: &[("PluginReference", "IMAGE")],
    id: "ID",
};

fn config(plugin: &v1::ManagedPlugin) -> Value {
    serde_json::from_str(&plugin.config).unwrap_or_default()
}

/// Formats a plugin as a row.
pub fn row(plugin: &v1::ManagedPlugin, no_trunc: bool) -> Row {
    let mut id = plugin.id.clone();
    let mut description = config(plugin)["Description"].as_str().unwrap_or_default().to_owned();
    if !no_trunc {
        id = id.chars().take(ID).collect();
        if description.chars().count() > DESCRIPTION {
            description = description.chars().take(DESCRIPTION - 1).chain(['…']).collect();
        }
    }
    let mut row = Row::new([
        ("Description", description),
        ("Enabled", String::new()),
        ("ID", id),
        ("Name", plugin.name.clone()),
        ("PluginReference", plugin.reference.clone()),
    ]);
    row.fields.insert("Enabled".into(), plugin.enabled.into());
    row
}

/// Formats a plugin with all details. The last three fields are Weft's own.
pub fn inspect(plugin: &v1::ManagedPlugin) -> Value {
    let config = config(plugin);
    json!({
        "Config": config,
        "Enabled": plugin.enabled,
        "Id": plugin.id,
        "Name": plugin.name,
        "PluginReference": plugin.reference,
        "Settings": {
            "Args": plugin.args,
            "Devices": config["Linux"]["Devices"],
            "Env": plugin.env,
            "Mounts": config["Mounts"],
        },
        "Error": plugin.error,
        "LogPath": plugin.log_path,
        "UsedBy": plugin.used_by,
    })
}

/// Whether a plugin, as [`inspect`] formats it, has a capability such as `volumedriver`.
pub fn has_capability(plugin: &Value, capability: &str) -> bool {
    let types = plugin["Config"]["Interface"]["Types"].as_array().into_iter().flatten();
    let mut names = types.filter_map(|name| name.as_str()?.split('/').next()?.rsplit('.').next());
    names.any(|name| name.eq_ignore_ascii_case(capability))
}
