//! Files of release 0.1.0, which had one directory as the image, and options in types of its own.

use serde_json::{Value, json};
use weft_model::spec::ContainerSpec;

use super::StoredContainer;

/// Parses a file of any release.
pub(super) fn parse(mut value: Value) -> Option<StoredContainer> {
    if value["image"].is_string() {
        value["image"] = json!([value["image"]]);
        if let Some(config) = value["config"].as_object_mut() {
            let list = |old: Option<Value>| match old {
                Some(Value::Array(list)) => list,
                _ => Vec::new(),
            };
            let binds = list(config.remove("mounts"));
            let tmpfs = list(config.remove("tmpfs"));
            let mounts = binds.iter().map(bind).chain(tmpfs.iter().map(memory));
            config.insert("mounts".to_owned(), mounts.collect());
        }
    }
    let config = value.get_mut("config").filter(|config| config.is_object())?;
    if config.get("spec").is_none() {
        config["spec"] = spec(config)?;
    }
    serde_json::from_value(value).ok()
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
    use crate::{ContainerConfig, ContainerId, Image, cgroup::Applied, rootfs::Layer};

    #[test]
    fn file_of_0_1_0_is_read() {
        let image = Image::Rootfs("/srv".into());
        let config = ContainerConfig::new(ContainerId::new("c").unwrap(), image, Vec::new());
        let applied = Applied::default();
        let new =
            StoredContainer { config, applied, image: vec!["/srv".into()], layer: Layer::Disk };
        let mut old = serde_json::to_value(&new).unwrap();
        old["image"] = json!("/srv");
        old["config"]["mounts"] = json!([
            { "source": "/a", "target": "/b", "access": "ReadOnly", "missing": "MakeDirectory" },
        ]);
        old["config"]["tmpfs"] = json!([{ "target": "/t", "options": ["size=64", "mode=700"] }]);
        old["config"].as_object_mut().unwrap().remove("spec");
        old["config"]["cwd"] = json!("/w");
        old["config"]["args"] = json!(["sh"]);
        old["config"]["stop_signal"] = json!(3);
        old["config"]["limits"] = json!({ "memory": null, "cpu_millis": 500, "pids": 7 });
        let read = parse(old).unwrap();
        assert_eq!(read.image, new.image);
        let (source, target) = ("/a".to_owned(), "/b".to_owned());
        let expected = [
            Mount::Bind {
                source,
                target,
                access: Access::ReadOnly,
                missing: Missing::Make,
                propagation: Default::default(),
            },
            Mount::Tmpfs {
                target: "/t".into(),
                size: Some(64),
                mode: Some(0o700),
                options: Vec::new(),
            },
        ];
        let spec = ContainerSpec {
            mounts: expected.into(),
            workdir: "/w".into(),
            stop_signal: Some(3),
            limits: Limits { memory: 0, nano_cpus: 500_000_000, pids: 7 },
            ..ContainerSpec::new("rootfs:/srv", &["sh"])
        };
        assert_eq!(read.config, ContainerConfig { spec, ..new.config.clone() });
        assert_eq!(parse(serde_json::to_value(&new).unwrap()).unwrap().config, new.config);
    }
}
