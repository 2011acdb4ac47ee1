//! The Container Device Interface: files in which a vendor lists what a container needs for a device.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weft_image::json;
use weft_model::spec::{
    Access, ContainerSpec, Field, Invalid, Missing, Mount, Propagation, cdi_name,
};

const ALL: &str = "all";
const HINT: &str = "for NVIDIA GPUs: nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml";
const FIELDS: &str = "kind devices name containerEdits env additionalGids deviceNodes path hostPath \
                      permissions mounts containerPath options hooks hookName args timeout";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edits {
    pub(super) env: Vec<String>,
    /// `HOST:CONTAINER:rwm`
    pub(super) devices: Vec<String>,
    pub(super) mounts: Vec<Mount>,
    pub(super) groups: Vec<String>,
    /// Hooks of the bundle, by stage.
    hooks: BTreeMap<String, Vec<Value>>,
}

/// Devices by kind and name, each with the edits of its file and its own.
type Known = BTreeMap<(String, String), [Value; 2]>;

/// Looks up the GPUs and CDI devices of a spec.
pub(super) fn edits(spec: &ContainerSpec, dirs: &[PathBuf]) -> Result<Edits, Invalid> {
    let mut wanted: BTreeSet<_> = spec.devices.iter().filter_map(|text| cdi_name(text)).collect();
    let mut edits = Edits::default();
    if wanted.is_empty() && spec.gpus.is_empty() {
        return Ok(edits);
    }
    let (known, problems) = load(dirs);
    let unknown = |field: Field, name: &str| {
        Invalid::new(field, name, format!("no CDI file in {dirs:?} has such a device{problems}"))
    };
    for name in &spec.gpus {
        let found = gpus(&known, name);
        if found.is_empty() {
            return Err(unknown(Field::Gpus, name).hint(HINT));
        }
        wanted.extend(found);
    }
    let mut applied = Vec::new();
    for (kind, name) in wanted {
        let found = known.get(&(kind.to_owned(), name.to_owned()));
        for part in found.ok_or_else(|| unknown(Field::Device, &format!("{kind}={name}")))? {
            if !applied.contains(&part) {
                applied.push(part);
                edits.add(part);
            }
        }
    }
    Ok(edits)
}

fn gpus<'a>(known: &'a Known, wanted: &str) -> Vec<(&'a str, &'a str)> {
    let all = known
        .keys()
        .map(|(kind, name)| (kind.as_str(), name.as_str()))
        .filter(|(kind, _)| kind.ends_with("/gpu"));
    let named: Vec<_> = all.clone().filter(|(_, name)| *name == wanted).collect();
    // Not every vendor lists a device that stands for all.
    if named.is_empty() && wanted == ALL { all.collect() } else { named }
}

/// Also returns the errors of unreadable files, which must not disable the devices of others.
fn load(dirs: &[PathBuf]) -> (Known, String) {
    let (mut known, mut problems) = (Known::new(), String::new());
    for path in dirs.iter().flat_map(|dir| files(dir)) {
        match read(&path) {
            Ok(file) => {
                for device in list(&file["devices"]) {
                    let edits = [&file, device].map(|part| part["containerEdits"].clone());
                    known.insert((text(&file["kind"]), text(&device["name"])), edits);
                }
            }
            Err(error) => problems += &format!("; cannot read {path:?}: {error}"),
        }
    }
    (known, problems)
}

fn files(dir: &Path) -> BTreeSet<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths
        .filter(|path| path.extension().is_some_and(|end| end == "json" || end == "yaml"))
        .collect()
}

fn read(path: &Path) -> Result<Value, Box<dyn std::error::Error>> {
    let bytes = fs::read(path)?;
    let text = &*weft_proto::text::decode(&bytes)?;
    Ok(respell(if path.extension().is_some_and(|end| end == "json") {
        json::from_slice(text.as_bytes())?
    } else {
        let options = serde_saphyr::options! {
            duplicate_keys: serde_saphyr::DuplicateKeyPolicy::LastWins,
            // `y` and `on` may be names.
            strict_booleans: true,
            // Errors reach users who may not read the file.
            with_snippet: false,
        };
        let documents: Vec<Value> = serde_saphyr::from_multiple_with_options(text, options)?;
        documents.into_iter().next().unwrap_or_default()
    }))
}

/// Gives the fields their usual names, since Go reads them in any letter case.
fn respell(value: Value) -> Value {
    let usual = |key: String| {
        let known = FIELDS.split_whitespace().find(|name| json::names_field(&key, name));
        known.map_or(key, str::to_owned)
    };
    match value {
        Value::Array(items) => items.into_iter().map(respell).collect(),
        Value::Object(all) => {
            all.into_iter().map(|(key, one)| (usual(key), respell(one))).collect()
        }
        scalar => scalar,
    }
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

impl Edits {
    fn add(&mut self, edits: &Value) {
        self.env.extend(list(&edits["env"]).map(text));
        self.groups.extend(list(&edits["additionalGids"]).filter(|gid| **gid != 0).map(text));
        self.devices.extend(list(&edits["deviceNodes"]).map(|node| {
            let path = text(&node["path"]);
            let host = node["hostPath"].as_str().unwrap_or(&path);
            format!("{host}:{path}:{}", node["permissions"].as_str().unwrap_or("rwm"))
        }));
        self.mounts.extend(list(&edits["mounts"]).map(|mount| {
            let read_only = list(&mount["options"]).any(|option| option == "ro");
            Mount::Bind {
                source: text(&mount["hostPath"]),
                target: text(&mount["containerPath"]),
                access: if read_only { Access::ReadOnly } else { Access::ReadWrite },
                missing: Missing::Refuse,
                propagation: Propagation::Private,
                sharing: Default::default(),
            }
        }));
        for hook in list(&edits["hooks"]) {
            self.hooks.entry(text(&hook["hookName"])).or_default().push(hook.clone());
        }
    }

    pub(super) fn add_hooks(&self, bundle: &mut Value) {
        for (stage, hooks) in &self.hooks {
            let all = &mut bundle["hooks"][stage];
            *all = list(all).chain(hooks).cloned().collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yaml_is_read_leniently_and_fields_in_any_case() {
        for (name, file) in [
            ("x", "Kind: a/gpu\nDevices: [{Name: x, ContainerEdits: {Env: [A=b], Mounts: null}}]"),
            ("y", "kind: a/gpu\ndevices: [{name: x, name: y, containerEdits: {env: [A=b]}}]"),
            (
                "0",
                "1: &e {env: [A=b]}\nkind: a/gpu\ndevices: [{name: 0, containerEdits: *e}]\n---\na: b",
            ),
        ] {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join("a.yaml"), file).unwrap();
            let spec = ContainerSpec { gpus: vec![name.into()], ..ContainerSpec::new("web", &[]) };
            assert_eq!(edits(&spec, &[dir.path().to_owned()]).unwrap().env, ["A=b"], "{file}");
        }
    }
}
