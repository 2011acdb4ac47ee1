//! Writes stack files for the objects of a Docker Swarm, as its Engine API lists them.

mod fields;
mod service;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};
use weft_docker_types::{
    json::{
        network::Network,
        node::Node,
        port::PortConfig,
        secret::{Secret, SecretSpec},
        service::Service,
        service_spec::ServiceSpec,
    },
    object::Labels,
};

use self::fields::{mapping, set};
use crate::{BASE64, STANDALONE, print};

const STACK_LABEL: &str = "com.docker.stack.namespace";
/// The default network of each node.
const BRIDGE: &str = "bridge";
/// Driver option that Swarm sets itself.
const VNI_OPTION: &str = "com.docker.network.driver.overlay.vxlanid_list";

/// The answers to `GET /services`, `/networks`, `/secrets`, `/configs`, `/nodes`, `/tasks` and `/volumes`.
#[derive(Default)]
pub struct Swarm {
    /// Each service with the settings that no field has taken, by their paths.
    pub services: Vec<(Service, Vec<(String, Value)>)>,
    pub networks: Vec<Network>,
    pub secrets: Vec<Secret>,
    pub configs: Vec<Secret>,
    pub nodes: Vec<Node>,
    /// The ports of each service by its ID, with the numbers that Swarm has chosen.
    pub published: BTreeMap<String, Vec<PortConfig>>,
    pub tasks: Vec<Value>,
    /// The volumes of the node that has answered.
    pub volumes: Vec<Value>,
}

impl Swarm {
    /// Returns whether a service has done its work, and Swarm would not start it again.
    fn has_ended(&self, service: &Service) -> bool {
        let tasks = || self.tasks.iter().filter(|task| task["ServiceID"] == service.id);
        tasks().all(|task| task["DesiredState"] == "shutdown")
            && tasks().any(|task| task["Status"]["State"] == "complete")
    }

    /// Returns whether a volume is more than a plain directory of its node.
    fn has_options(&self, name: &str) -> bool {
        self.volumes.iter().filter(|volume| volume["Name"] == name).any(|volume| {
            volume["Driver"] != "local"
                || volume["Options"].as_object().is_some_and(|options| !options.is_empty())
        })
    }
}

pub struct Options<'a> {
    /// Stacks and services to convert, with what they use; empty: all but jobs and ended services.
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
    let matches =
        |spec: &ServiceSpec, name: &str| spec.name == name || stack_of(&spec.labels) == name;
    let specs = || swarm.services.iter().map(|(service, _)| &service.spec);
    if let Some(name) = options.only.iter().find(|name| !specs().any(|spec| matches(spec, name))) {
        return Err(name);
    }
    let mut writer = Writer { swarm, options, files: BTreeMap::new(), export: Export::default() };
    let everything = options.only.is_empty();
    for (service, unread) in &swarm.services {
        if everything || options.only.iter().any(|name| matches(&service.spec, name)) {
            writer.service(service, unread);
        }
    }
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

fn stack_of(labels: &Labels) -> &str {
    labels.get(STACK_LABEL).map_or("", String::as_str)
}

/// Drops the labels that a deployment adds.
fn labels(labels: Labels) -> Value {
    labels.into_iter().filter(|(key, _)| !key.starts_with("com.docker.stack.")).collect()
}

/// Converts a secret or config without its content.
fn definition(spec: &SecretSpec) -> Value {
    let SecretSpec { name, labels: all, data: _, templating } = spec.clone();
    mapping([
        ("name", name.into()),
        ("labels", labels(all)),
        ("template_driver", templating.name.into()),
    ])
}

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
        let own = |network: &&Network| network.scope == "swarm" && !network.ingress;
        swarm.networks.iter().filter(own).for_each(|network| self.network(network));
        swarm.configs.iter().for_each(|config| self.config(&config.spec));
        for secret in &swarm.secrets {
            self.secret(&secret.spec);
        }
    }

    fn network(&mut self, network: &Network) {
        let (name, driver) = (network.name.as_str(), network.driver.as_str());
        if driver == "host" || name == BRIDGE {
            return;
        } else if driver != "overlay" {
            return self.warn(format!(
                "network {name}: left out, because each node has its own settings for the driver \
                 {driver}; create it with weft network create"
            ));
        }
        let (mut options, ipam) = (network.options.clone(), &network.ipam);
        options.remove(VNI_OPTION);
        // Swarm encrypts whatever the value is.
        options.entry("encrypted".into()).and_modify(|value| *value = "true".into());
        let mut entry = mapping([
            ("name", name.into()),
            ("driver", driver.into()),
            ("labels", labels(network.labels.clone())),
            ("driver_opts", json!(options)),
            ("internal", network.internal.into()),
            ("attachable", network.attachable.into()),
            ("enable_ipv6", network.enable_ipv6.into()),
        ]);
        if !matches!(ipam.driver.as_str(), "" | "default") {
            set(&mut entry, "ipam/driver", json!(ipam.driver));
            set(&mut entry, "ipam/options", json!(ipam.options));
        }
        if ipam.config.iter().all(|pool| (self.options.keeps_subnet)(name, &pool.subnet)) {
            let pools = ipam.config.iter().map(|pool| {
                mapping([
                    ("subnet", json!(pool.subnet)),
                    ("ip_range", json!(pool.ip_range)),
                    ("gateway", json!(pool.gateway)),
                    ("aux_addresses", json!(pool.aux_addresses)),
                ])
            });
            set(&mut entry, "ipam/config", pools.collect());
        } else {
            self.warn(format!("network {name}: has another subnet, because its own is taken"));
        }
        *self.entry(stack_of(&network.labels), "networks", name) = entry;
    }

    fn config(&mut self, spec: &SecretSpec) {
        let mut entry = definition(spec);
        let bytes = BASE64_STANDARD.decode(&spec.data).ok();
        match bytes.and_then(|bytes| String::from_utf8(bytes).ok()) {
            Some(content) => entry["content"] = content.into(),
            None => entry[BASE64] = spec.data.as_str().into(),
        }
        *self.entry(stack_of(&spec.labels), "configs", &spec.name) = entry;
    }

    /// Returns whether the content of the secret is known.
    fn secret(&mut self, spec: &SecretSpec) -> bool {
        let (stack, name) = (stack_of(&spec.labels), &spec.name);
        let Some(file) = (self.options.secret_file)(name) else {
            self.warn(format!("secret {name}: only its name, because Swarm keeps the content"));
            self.refer(stack, "secrets", name);
            return false;
        };
        let mut entry = definition(spec);
        entry["file"] = file.to_string_lossy().into();
        *self.entry(stack, "secrets", name) = entry;
        true
    }
}
