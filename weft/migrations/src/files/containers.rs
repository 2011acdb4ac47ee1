//! Step 2. The first releases stored the options of a container in types of their own, and 0.1.0 had
//! one directory as its image.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use weft_model::spec::ContainerSpec;

use super::{Change, Error, Host, entries, read};

pub(super) fn plan(host: &Host<'_>) -> Result<Vec<Change>, Error> {
    let change = |(path, old): (PathBuf, Value)| {
        let new = with_spec(old.clone()).filter(|new| *new != old)?;
        Some(Change::Write { path, bytes: new.to_string().into() })
    };
    Ok(stored(host.state_dir)?.into_iter().filter_map(change).collect())
}

/// Returns the file of each container, except for incomplete ones, which the runtime ignores too.
pub(super) fn stored(state_dir: &Path) -> Result<Vec<(PathBuf, Value)>, Error> {
    let mut all = Vec::new();
    for directory in entries(&state_dir.join("containers"))? {
        let path = directory.join("config.json");
        let value = read(&path)?.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        all.extend(value.map(|value| (path, value)));
    }
    Ok(all)
}

fn with_spec(mut value: Value) -> Option<Value> {
    let has_one_directory = value["image"].is_string();
    let config = value.get_mut("config")?.as_object_mut()?;
    if has_one_directory {
        let list = |old: Option<Value>| match old {
            Some(Value::Array(list)) => list,
            _ => Vec::new(),
        };
        let binds = list(config.remove("mounts"));
        let tmpfs = list(config.remove("tmpfs"));
        let mounts = binds.iter().map(bind).chain(tmpfs.iter().map(memory));
        config.insert("mounts".to_owned(), mounts.collect());
        value["image"] = json!([value["image"]]);
    }
    if value["config"].get("spec").is_none() {
        value["config"]["spec"] = spec(&value["config"])?;
    }
    Some(value)
}

fn spec(old: &Value) -> Option<Value> {
    let image = format!("rootfs:{}", old["image"]["Rootfs"].as_str().unwrap_or_default());
    let mut spec = serde_json::to_value(ContainerSpec::new(&image, &[])).ok()?;
    // The other fields that both have mean the same.
    for (name, value) in old.as_object()? {
        if !matches!(name.as_str(), "image" | "hosts") {
            spec[name] = value.clone();
        }
    }
    let limit = |name: &str| old["limits"][name].as_u64().unwrap_or(0);
    let nano_cpus = limit("cpu_millis").saturating_mul(1_000_000);
    spec["limits"] =
        json!({ "memory": limit("memory"), "nano_cpus": nano_cpus, "pids": limit("pids") });
    spec["workdir"] = old["cwd"].clone();
    Some(spec)
}

fn bind(old: &Value) -> Value {
    let missing = if old["missing"] == "MakeDirectory" { "Make" } else { "Refuse" };
    json!({ "Bind": {
        "source": old["source"],
        "target": old["target"],
        "access": old["access"],
        "missing": missing,
    } })
}

fn memory(old: &Value) -> Value {
    let options = old["options"].as_array().map(Vec::as_slice).unwrap_or_default();
    let option = |name: &str| options.iter().find_map(|o| o.as_str()?.strip_prefix(name));
    let size: Option<u64> = option("size=").and_then(|size| size.parse().ok());
    let mode = option("mode=").and_then(|mode| u32::from_str_radix(mode, 8).ok());
    json!({ "Tmpfs": { "target": old["target"], "size": size, "mode": mode } })
}

#[cfg(test)]
mod tests {
    use weft_model::spec::{Access, Limits, Missing, Mount};

    use super::*;

    #[test]
    fn options_of_0_1_0_become_a_spec() {
        let old = json!({ "image": "/srv", "config": {
            "image": { "Rootfs": "/srv" },
            "mounts": [
                { "source": "/a", "target": "/b", "access": "ReadOnly", "missing": "MakeDirectory" },
            ],
            "tmpfs": [{ "target": "/t", "options": ["size=64", "mode=700"] }],
            "cwd": "/w",
            "args": ["sh"],
            "stop_signal": 3,
            "limits": { "memory": null, "cpu_millis": 500, "pids": 7 },
        } });
        let new = with_spec(old).unwrap();
        assert_eq!(new["image"], json!(["/srv"]));
        let bind = Mount::Bind {
            source: "/a".into(),
            target: "/b".into(),
            access: Access::ReadOnly,
            missing: Missing::Make,
            propagation: Default::default(),
            sharing: Default::default(),
        };
        let memory = Mount::Tmpfs {
            target: "/t".into(),
            size: Some(64),
            mode: Some(0o700),
            options: Vec::new(),
        };
        let spec = ContainerSpec {
            mounts: vec![bind, memory],
            workdir: "/w".into(),
            stop_signal: Some(3),
            limits: Limits { memory: 0, nano_cpus: 500_000_000, pids: 7 },
            ..ContainerSpec::new("rootfs:/srv", &["sh"])
        };
        assert_eq!(serde_json::from_value(new["config"]["spec"].clone()).ok(), Some(spec));
        assert_eq!(with_spec(new.clone()), Some(new));
    }

    #[test]
    fn file_of_another_program_is_left_alone() {
        for other in [json!([]), json!("text"), json!({ "image": "a", "config": 1 })] {
            assert_eq!(with_spec(other), None);
        }
    }
}
