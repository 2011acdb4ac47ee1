//! Writes stack files for the objects of a Docker Swarm, as its Engine API lists them.

mod fields;
mod service;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};

use self::fields::{Field, items, same, text, transfer};
use crate::{BASE64, STANDALONE, print};

const STACK_LABEL: &str = "com.docker.stack.namespace";
/// The default network of each node.
const BRIDGE: &str = "bridge";
/// Driver option that Swarm sets itself.
const VNI_OPTION: &str = "com.docker.network.driver.overlay.vxlanid_list";

/// The answers to `GET /services`, `/networks`, `/secrets`, `/configs` and `/nodes`.
#[derive(Default)]
pub struct Swarm {
    pub services: Vec<Value>,
    pub networks: Vec<Value>,
    pub secrets: Vec<Value>,
    pub configs: Vec<Value>,
    pub nodes: Vec<Value>,
}

pub struct Options<'a> {
    /// Stacks and services to convert, with what they use; empty: everything but jobs.
    pub only: &'a [String],
    /// Added to each published port.
    pub port_offset: u16,
    /// Returns the file with the content of a secret, which Swarm does not reveal.
    pub secret_file: &'a dyn Fn(&str) -> Option<PathBuf>,
    /// Returns whether the network with a name can keep a subnet.
    pub keeps_subnet: &'a dyn Fn(&str, &str) -> bool,
}

#[derive(Default)]
pub struct Export {
    /// Stack files by the name of the stack, which is empty for the objects outside of stacks.
    pub files: BTreeMap<String, String>,
    /// Secrets that services use and that have no file.
    pub external_secrets: BTreeSet<String>,
    /// Everything that was left out or changed.
    pub warnings: Vec<String>,
}

/// Converts a Swarm.
///
/// # Errors
/// A name in `options.only` that is neither a stack nor a service.
pub fn export<'a>(swarm: &Swarm, options: &Options<'a>) -> Result<Export, &'a str> {
    let matches = |spec: &Value, name: &str| spec["Name"] == name || stack_of(spec) == name;
    let specs = || swarm.services.iter().map(|service| &service["Spec"]);
    if let Some(name) = options.only.iter().find(|name| !specs().any(|spec| matches(spec, name))) {
        return Err(name);
    }
    let mut writer = Writer { swarm, options, files: BTreeMap::new(), export: Export::default() };
    let everything = options.only.is_empty();
    specs()
        .filter(|spec| everything || options.only.iter().any(|name| matches(spec, name)))
        .for_each(|spec| writer.service(spec));
    if everything {
        writer.unused_objects();
    }
    let Writer { files, mut export, .. } = writer;
    for (stack, file) in files {
        let mut root = fields::node(&file);
        print::escape_variables(&mut root);
        export.files.insert(stack, print::yaml(&root));
    }
    export.warnings.sort();
    export.warnings.dedup();
    Ok(export)
}

fn stack_of(spec: &Value) -> &str {
    text(&spec["Labels"][STACK_LABEL])
}

/// Drops the labels that a deployment adds.
fn labels(mut labels: Value) -> Value {
    if let Some(map) = labels.as_object_mut() {
        map.retain(|key, _| !key.starts_with("com.docker.stack."));
    }
    labels
}

const NETWORK: &[Field] = &[
    ("Name", "name", same),
    ("Driver", "driver", same),
    ("Labels", "labels", labels),
    ("Options", "driver_opts", same),
    ("Internal", "internal", same),
    ("Attachable", "attachable", same),
    ("EnableIPv6", "enable_ipv6", same),
];
const SUBNET: &[Field] = &[
    ("Subnet", "subnet", same),
    ("IPRange", "ip_range", same),
    ("Gateway", "gateway", same),
    ("AuxiliaryAddresses", "aux_addresses", same),
];
const SECRET: &[Field] = &[
    ("Name", "name", same),
    ("Labels", "labels", labels),
    ("Templating/Name", "template_driver", same),
];

struct Writer<'a> {
    swarm: &'a Swarm,
    options: &'a Options<'a>,
    files: BTreeMap<String, Value>,
    export: Export,
}

impl Writer<'_> {
    fn warn(&mut self, warning: String) {
        self.export.warnings.push(warning);
    }

    fn entry(&mut self, stack: &str, section: &str, key: &str) -> &mut Value {
        let head =
            if stack.is_empty() { json!({STANDALONE: true}) } else { json!({"name": stack}) };
        &mut self.files.entry(stack.to_owned()).or_insert(head)[section][key]
    }

    /// Declares an object as external in a stack that does not define it.
    fn refer(&mut self, stack: &str, section: &str, name: &str) {
        let entry = self.entry(stack, section, name);
        if entry.is_null() {
            *entry = json!({"external": true});
        }
    }

    fn unused_objects(&mut self) {
        let swarm = self.swarm;
        let own = |network: &&Value| network["Scope"] == "swarm" && network["Ingress"] != true;
        swarm.networks.iter().filter(own).for_each(|network| self.network(network));
        swarm.configs.iter().for_each(|config| self.config(&config["Spec"]));
        for secret in &swarm.secrets {
            self.secret(&secret["Spec"]);
        }
    }

    fn network(&mut self, network: &Value) {
        let (name, driver) = (text(&network["Name"]), text(&network["Driver"]));
        if driver == "host" || name == BRIDGE {
            return;
        } else if driver != "overlay" {
            return self.warn(format!(
                "network {name}: left out, because each node has its own settings for the driver \
                 {driver}; create it with weft network create"
            ));
        }
        let mut source = network.clone();
        if let Some(options) = source["Options"].as_object_mut() {
            options.remove(VNI_OPTION);
            // Swarm encrypts whatever the value is.
            options.entry("encrypted").and_modify(|value| *value = "true".into());
        }
        let mut entry = transfer(&mut source, NETWORK);
        if !matches!(text(&network["IPAM"]["Driver"]), "" | "default") {
            fields::set(&mut entry, "ipam/driver", network["IPAM"]["Driver"].clone());
            fields::set(&mut entry, "ipam/options", network["IPAM"]["Options"].clone());
        }
        let subnets = items(&network["IPAM"]["Config"]).iter();
        if subnets.clone().all(|pool| (self.options.keeps_subnet)(name, text(&pool["Subnet"]))) {
            let pools = subnets.map(|pool| transfer(&mut pool.clone(), SUBNET));
            fields::set(&mut entry, "ipam/config", pools.collect());
        } else {
            self.warn(format!("network {name}: has another subnet, because its own is taken"));
        }
        *self.entry(stack_of(network), "networks", name) = entry;
    }

    fn config(&mut self, spec: &Value) {
        let mut entry = transfer(&mut spec.clone(), SECRET);
        let bytes = BASE64_STANDARD.decode(text(&spec["Data"])).ok();
        match bytes.and_then(|bytes| String::from_utf8(bytes).ok()) {
            Some(content) => entry["content"] = content.into(),
            None => entry[BASE64] = spec["Data"].clone(),
        }
        *self.entry(stack_of(spec), "configs", text(&spec["Name"])) = entry;
    }

    /// Returns whether the content of the secret is known.
    fn secret(&mut self, spec: &Value) -> bool {
        let (stack, name) = (stack_of(spec), text(&spec["Name"]));
        let Some(file) = (self.options.secret_file)(name) else {
            self.warn(format!("secret {name}: only its name, because Swarm keeps the content"));
            self.refer(stack, "secrets", name);
            return false;
        };
        let mut entry = transfer(&mut spec.clone(), SECRET);
        entry["file"] = file.to_string_lossy().into();
        *self.entry(stack, "secrets", name) = entry;
        true
    }
}
