//! Managed plugins.

use serde_json::Value;
use weft_proto::v1;

use crate::{
    objects, read,
    row::{Columns, Row},
};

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

objects! {
    pub struct Plugin {
        "Config" config: Value,
        "Enabled" enabled: bool,
        "Id" id: String,
        "Name" name: String,
        "PluginReference" reference: String,
        "Settings" settings: Settings,
        /// This and the following keys are Weft's own.
        "Error" error: String,
        "LogPath" log_path: String,
        "UsedBy" used_by: Vec<String>,
    }

    pub struct Settings {
        "Args" args: Vec<String>,
        "Devices" devices: Value,
        "Env" env: Vec<String>,
        "Mounts" mounts: Value,
    }

    pub struct Privilege: Read {
        "Name" name: String,
        "Description" description: String,
        "Value" values: Vec<String>,
    }

    /// The parts of a plugin's config that are not only passed on.
    struct Config: Read {
        "Description" description: String,
        "Interface" interface: Interface,
        "Linux" linux: Linux,
        "Mounts" mounts: Value,
    }

    struct Interface: Read { "Types" types: Vec<String> }
    struct Linux: Read { "Devices" devices: Value }
}

fn config(plugin: &v1::ManagedPlugin) -> Config {
    read::answer(plugin.config.parse().unwrap_or_default()).0
}

pub fn row(plugin: &v1::ManagedPlugin, no_trunc: bool) -> Row {
    let mut id = plugin.id.clone();
    let mut description = config(plugin).description;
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

impl Plugin {
    pub fn new(plugin: v1::ManagedPlugin) -> Self {
        let Config { linux: Linux { devices }, mounts, .. } = config(&plugin);
        Self {
            config: plugin.config.parse().unwrap_or_default(),
            enabled: plugin.enabled,
            id: plugin.id,
            name: plugin.name,
            reference: plugin.reference,
            settings: Settings { args: plugin.args, devices, env: plugin.env, mounts },
            error: plugin.error,
            log_path: plugin.log_path,
            used_by: plugin.used_by,
        }
    }
}

/// Whether a plugin has a capability such as `volumedriver`.
pub fn has_capability(plugin: &v1::ManagedPlugin, capability: &str) -> bool {
    let types = config(plugin).interface.types;
    let mut names = types.iter().filter_map(|name| name.split('/').next()?.rsplit('.').next());
    names.any(|name| name.eq_ignore_ascii_case(capability))
}
