//! Settings that only tune Swarm. They are stored and shown, because tools compare them with what
//! they have set, and have no effect.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use weft_proto::v1::SwarmTuning;

use crate::fields::{Fields, is_zero};

/// The settings that are numbers, with Swarm's defaults.
const NUMBERS: [(&str, &str, u64); 6] = [
    ("Dispatcher", "HeartbeatPeriod", 5_000_000_000),
    ("Raft", "ElectionTick", 10),
    ("Raft", "HeartbeatTick", 1),
    ("Raft", "KeepOldSnapshots", 0),
    ("Raft", "LogEntriesForSlowFollowers", 500),
    ("Raft", "SnapshotInterval", 10_000),
];

/// Reads the settings from a swarm's spec, but for `CAConfig`. Clients send back what they have
/// read, so defaults are left out.
pub fn read(spec: &mut Fields<'_>) -> SwarmTuning {
    let mut tuning = SwarmTuning::default();
    for section in NUMBERS.chunk_by(|a, b| a.0 == b.0) {
        spec.within(section[0].0, |fields| {
            for (section, key, default) in section {
                let number = Some(fields.get::<u64>(key)).filter(|number| number != default);
                set(&mut tuning, &format!("{section}.{key}"), &json!(number));
            }
        });
    }
    let name = Some(spec.text("Name")).filter(|name| name != "default");
    set(&mut tuning, "Name", &json!(name));
    let labels: BTreeMap<String, String> = spec.get("Labels");
    if !labels.is_empty() {
        tuning.values.insert("Labels".to_owned(), json!(labels).to_string());
    }
    tuning
}

/// Reads the settings from `CAConfig`.
pub fn read_authorities(config: &mut Fields<'_>, tuning: &mut SwarmTuning) {
    let authorities = config.list("ExternalCAs", |authority| {
        json!({
            "Protocol": authority.text("Protocol"),
            "URL": authority.text("URL"),
            "Options": authority.optional::<BTreeMap<String, String>>("Options"),
            "CACert": authority.text("CACert"),
        })
    });
    set(tuning, "CAConfig.ExternalCAs", &authorities.into());
}

fn set(tuning: &mut SwarmTuning, path: &str, value: &Value) {
    if !is_zero(value) {
        tuning.values.insert(path.to_owned(), value.to_string());
    }
}

/// Adds the settings to a swarm's spec.
pub fn show(tuning: &SwarmTuning, spec: &mut Value) {
    let stored = |path: &str| serde_json::from_str::<Value>(tuning.values.get(path)?).ok();
    for (section, key, default) in NUMBERS {
        spec[section][key] = stored(&format!("{section}.{key}")).unwrap_or_else(|| default.into());
    }
    spec["Name"] = stored("Name").unwrap_or_else(|| "default".into());
    spec["Labels"] = stored("Labels").unwrap_or_else(|| Map::new().into());
    if let Some(authorities) = stored("CAConfig.ExternalCAs") {
        spec["CAConfig"]["ExternalCAs"] = authorities;
    }
}

/// Returns the warning about the settings. Name and labels are notes in Swarm, too.
pub fn warning(tuning: &SwarmTuning) -> Option<String> {
    let paths = tuning.values.keys().map(String::as_str);
    let paths: Vec<_> = paths.filter(|path| !matches!(*path, "Name" | "Labels")).collect();
    (!paths.is_empty())
        .then(|| format!("these settings of Swarm have no effect: {}", paths.join(", ")))
}
