//! The `config.json` of a managed plugin, its privileges and its settings.

use std::{
    collections::BTreeSet,
    path::{Component, Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use weft_model::spec::{Field, Invalid, escape};
use weft_proto::v1::PluginPrivilege;

use crate::plugins::Kind;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Config {
    args: Args,
    description: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    docker_version: String,
    documentation: String,
    pub entrypoint: Vec<String>,
    env: Vec<Variable>,
    pub interface: Interface,
    pub ipc_host: bool,
    pub linux: Linux,
    pub mounts: Vec<Mount>,
    pub network: Network,
    pub pid_host: bool,
    pub propagated_mount: String,
    /// Only shown: Docker runs every plugin as root.
    user: User,
    pub work_dir: String,
    #[serde(rename = "rootfs")]
    rootfs: Rootfs,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Args {
    description: String,
    name: String,
    settable: Vec<String>,
    value: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Variable {
    description: String,
    name: String,
    settable: Vec<String>,
    value: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Interface {
    #[serde(skip_serializing_if = "String::is_empty")]
    protocol_scheme: String,
    pub socket: String,
    /// Such as `docker.volumedriver/1.0`.
    types: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Linux {
    pub allow_all_devices: bool,
    pub capabilities: Vec<String>,
    pub devices: Vec<Device>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Device {
    description: String,
    name: String,
    pub path: Option<String>,
    settable: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Mount {
    description: String,
    pub destination: String,
    name: String,
    pub options: Vec<String>,
    settable: Vec<String>,
    pub source: Option<String>,
    #[serde(rename = "Type")]
    pub kind: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Network {
    #[serde(rename = "Type")]
    pub kind: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "UPPERCASE")]
struct User {
    #[serde(skip_serializing_if = "Option::is_none")]
    gid: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    uid: Option<u32>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Rootfs {
    diff_ids: Vec<String>,
    #[serde(rename = "type")]
    kind: String,
}

impl Mount {
    pub(super) fn has(&self, options: &[&str]) -> bool {
        self.options.iter().any(|option| options.contains(&option.as_str()))
    }

    pub(super) fn is_bind(&self) -> bool {
        self.kind == "bind" || self.has(&["bind", "rbind"])
    }

    /// Whether every container has this mount.
    pub(super) fn is_given(&self) -> bool {
        let is = |kind, path| self.kind == kind && Path::new(&self.destination) == Path::new(path);
        !self.is_bind() && (is("proc", "/proc") || (is("sysfs", "/sys") && self.has(&["ro"])))
    }
}

/// As in runc, a relative mount point starts at the root.
fn make_absolute(target: &mut String) -> Result<(), String> {
    let path = PathBuf::from_iter(Path::new("/").join(&*target).components());
    if path.parent().is_none() {
        let target = escape(target, 200);
        return Err(format!("invalid config.json: mount point {target} is not below /"));
    }
    if !target.starts_with('/') {
        *target = path.to_string_lossy().into_owned();
    }
    Ok(())
}

/// A config with the user's settings.
#[derive(Debug)]
pub(super) struct Settled {
    /// Has the paths of mounts and devices. As in Docker, its variables keep their defaults.
    pub config: Config,
    pub env: Vec<String>,
    pub args: Vec<String>,
}

impl Config {
    /// Reads the config of a plugin that Weft can use, or returns why it cannot.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, String> {
        let mut config: Self = weft_image::json::from_slice(bytes)
            .map_err(|error| format!("invalid config.json: {error}"))?;
        let Interface { protocol_scheme, socket, types } = &config.interface;
        if config.kinds().is_empty() {
            let types = escape(&types.join(", "), 200);
            return Err(format!("it is no volume, network or IPAM driver, but {types}"));
        }
        if !matches!(protocol_scheme.as_str(), "" | "moby.plugins.http/v1") {
            return Err(format!("unsupported protocol {}", escape(protocol_scheme, 100)));
        }
        let is_name = |part| matches!(part, Component::Normal(_));
        if socket.is_empty() || !Path::new(socket).components().all(is_name) {
            return Err("invalid config.json: interface.socket must be a file name".to_owned());
        }
        let propagated = Some(&mut config.propagated_mount).filter(|it| !it.is_empty());
        let targets = config.mounts.iter_mut().map(|mount| &mut mount.destination);
        targets.chain(propagated).try_for_each(make_absolute)?;
        config.mounts.iter().try_for_each(|mount| config.check_type(mount))?;
        Ok(config)
    }

    /// The kernel's file systems show namespaces, so the host's mounts stand in for them only if the
    /// plugin shares those.
    fn check_type(&self, mount: &Mount) -> Result<(), String> {
        let needs = |what: &str| Err(format!("a mount of type {} needs {what}", mount.kind));
        match mount.kind.as_str() {
            _ if mount.is_bind() || mount.is_given() => Ok(()),
            "proc" if !self.pid_host => needs("pidhost"),
            "sysfs" if self.network.kind != "host" => needs("the network type host"),
            "tmpfs" | "proc" | "sysfs" => Ok(()),
            other => Err(format!("unsupported type of mount {}", escape(other, 100))),
        }
    }

    pub(super) fn kinds(&self) -> BTreeSet<Kind> {
        let kind =
            |name: &String| Kind::of_interface(name.strip_prefix("docker.")?.split('/').next()?);
        self.interface.types.iter().filter_map(kind).collect()
    }

    /// Returns the privileges with Docker's names and descriptions, which its clients send back.
    pub(super) fn privileges(&self) -> Vec<PluginPrivilege> {
        let mut all = Vec::new();
        let mut ask = |name: &str, description: &str, values: &[String]| {
            let (name, description) = (name.to_owned(), description.to_owned());
            all.push(PluginPrivilege { name, description, values: values.to_vec() });
        };
        let (yes, one) = (["true".to_owned()], std::slice::from_ref);
        if !matches!(self.network.kind.as_str(), "" | "null" | "bridge") {
            ask("network", "permissions to access a network", one(&self.network.kind));
        }
        if self.ipc_host {
            ask("host ipc namespace", "allow access to host ipc namespace", &yes);
        }
        if self.pid_host {
            ask("host pid namespace", "allow access to host pid namespace", &yes);
        }
        for source in self.mounts.iter().filter_map(|mount| mount.source.as_ref()) {
            ask("mount", "host path to mount", one(source));
        }
        for path in self.linux.devices.iter().filter_map(|device| device.path.as_ref()) {
            ask("device", "host device to access", one(path));
        }
        if self.linux.allow_all_devices {
            ask("allow-all-devices", "allow 'rwm' access to all devices", &yes);
        }
        if !self.linux.capabilities.is_empty() {
            let description = "list of additional capabilities required";
            ask("capabilities", description, &self.linux.capabilities);
        }
        all
    }

    /// Whether exactly the plugin's privileges are granted, in any order.
    pub(super) fn is_granted(&self, granted: &[PluginPrivilege]) -> bool {
        let pairs = |all: &[PluginPrivilege]| {
            let mut pairs = BTreeSet::new();
            for one in all {
                pairs.extend(one.values.iter().map(|value| (one.name.clone(), value.clone())));
            }
            pairs
        };
        pairs(&self.privileges()) == pairs(granted)
    }

    /// Applies settings of the form `NAME[.FIELD]=VALUE`, in order. Errors never show a value.
    pub(super) fn with(&self, settings: &[String]) -> Result<Settled, Invalid> {
        let mut config = self.clone();
        for setting in settings {
            config.set(setting)?;
        }
        let entry = |it: &Variable| Some(format!("{}={}", it.name, it.value.as_ref()?));
        let env = config.env.iter().filter_map(entry).collect();
        let args = std::mem::replace(&mut config.args, self.args.clone()).value;
        config.env.clone_from(&self.env);
        Ok(Settled { config, env, args })
    }

    fn set(&mut self, setting: &str) -> Result<(), Invalid> {
        let Some((key, value)) = setting.split_once('=') else {
            return Err(Invalid::new(Field::PluginSetting, "...", "must be NAME[.FIELD]=VALUE"));
        };
        let (name, field) = split_key(key);
        let hint = "weft plugin inspect lists the names, and their fields under Settable";
        let invalid = |reason: &str| Invalid::new(Field::PluginSetting, key, reason).hint(hint);
        let check = |own: &str, settable: &[String]| match (field.is_empty() || field == own)
            && settable.iter().any(|it| it == own)
        {
            true => Ok(()),
            false => Err(invalid("is not settable")),
        };
        let path = || match value.is_empty() || value.starts_with('/') {
            true => Ok(Some(value.to_owned())),
            false => Err(Invalid::new(Field::PluginSetting, key, "must be an absolute path")),
        };
        if value.contains('\0') {
            return Err(Invalid::new(Field::PluginSetting, key, "must not contain NUL"));
        } else if name.is_empty() {
            return Err(invalid("has no name"));
        } else if let Some(variable) = self.env.iter_mut().find(|it| it.name == name) {
            check("value", &variable.settable)?;
            variable.value = Some(value.to_owned());
        } else if let Some(mount) = self.mounts.iter_mut().find(|it| it.name == name) {
            check("source", &mount.settable)?;
            mount.source = path()?;
        } else if let Some(device) = self.linux.devices.iter_mut().find(|it| it.name == name) {
            check("path", &device.settable)?;
            device.path = path()?;
        } else if self.args.name == name {
            check("value", &self.args.settable)?;
            self.args.value = value.split_whitespace().map(str::to_owned).collect();
        } else {
            return Err(invalid("not found in the plugin's configuration"));
        }
        Ok(())
    }
}

/// Splits `NAME[.FIELD]`.
fn split_key(key: &str) -> (&str, &str) {
    match key.rsplit_once('.') {
        Some((name, field @ ("value" | "source" | "path"))) => (name, field),
        _ => (key, ""),
    }
}

/// Adds valid settings, each in place of an earlier one of its name.
pub(super) fn merge(settings: &mut Vec<String>, more: &[String]) {
    let name =
        |setting: &str| split_key(setting.split('=').next().unwrap_or_default()).0.to_owned();
    for setting in more {
        settings.retain(|earlier| name(earlier) != name(setting));
        settings.push(setting.clone());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parse(more: &Value) -> Result<Config, String> {
        let mut config = json!({
            "interface": { "types": ["docker.volumedriver/1.0"], "socket": "a.sock" },
            "env": [
                { "name": "LEVEL", "settable": ["value"], "value": "0" },
                { "name": "KEY", "settable": ["value"], "value": null },
                { "name": "FIXED", "settable": null, "value": "1" },
            ],
            "args": { "name": "args", "settable": ["value"], "value": null },
            "mounts": [
                { "name": "data", "source": "/a", "destination": "/b", "type": "bind", "settable": ["source"] },
            ],
            "network": { "type": "host" },
            "pidhost": true,
            "linux": { "capabilities": ["CAP_SYS_ADMIN", "CAP_NET_ADMIN"], "devices": null },
        });
        config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        Config::parse(config.to_string().as_bytes())
    }

    #[test]
    fn only_settable_fields_change_and_errors_show_no_value() {
        let config = parse(&json!({})).unwrap();
        let with = |all: &[&str]| config.with(&Vec::from_iter(all.iter().map(|it| (*it).into())));
        assert_eq!(with(&[]).unwrap().env, ["LEVEL=0", "FIXED=1"]);
        let settled = with(&["KEY=a=b", "LEVEL.value=2", "data.source=/c", "args=-v -x"]).unwrap();
        assert_eq!(settled.env, ["LEVEL=2", "KEY=a=b", "FIXED=1"]);
        assert_eq!(settled.args, ["-v", "-x"]);
        assert_eq!(settled.config.mounts[0].source.as_deref(), Some("/c"));
        for bad in ["FIXED=hunter2", "NONE=hunter2", "hunter2", "data=hunter2", "KEY.path=hunter2"]
        {
            assert!(!with(&[bad]).unwrap_err().to_string().contains("hunter2"), "{bad}");
        }
    }

    #[test]
    fn all_privileges_must_be_granted() {
        let config = parse(&json!({})).unwrap();
        let mut granted = config.privileges();
        let names = Vec::from_iter(granted.iter().map(|it| it.name.as_str()));
        assert_eq!(names, ["network", "host pid namespace", "mount", "capabilities"]);
        granted.reverse();
        assert!(config.is_granted(&granted));
        granted[0].values.pop();
        assert!(!config.is_granted(&granted));
    }

    #[test]
    fn unusable_configs_are_refused() {
        let interface =
            |kind, socket| json!({ "interface": { "types": [kind], "socket": socket } });
        let mounts = |kind| json!([{ "destination": "/p", "type": kind }]);
        for (more, why) in [
            (interface("docker.authz/1.0", "a.sock"), "docker.authz"),
            (interface("docker.ipamdriver/1.0", "../a.sock"), "interface.socket"),
            (json!({ "propagatedMount": "./" }), "not below /"),
            (json!({ "mounts": mounts("nfs") }), "type of mount"),
            (json!({ "mounts": mounts("proc"), "pidhost": false }), "needs pidhost"),
            (json!({ "mounts": mounts("sysfs"), "network": {} }), "network type host"),
            (json!({ "entrypoint": 5 }), "invalid config.json"),
        ] {
            assert!(parse(&more).unwrap_err().contains(why), "{more}");
        }
    }
}
