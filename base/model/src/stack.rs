//! The labels and names that make up a stack.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};

/// Name of an object's stack, as in Docker.
pub const NAMESPACE: &str = "com.docker.stack.namespace";
/// Image of a service as its stack file has it, as in Docker.
pub const IMAGE: &str = "com.docker.stack.image";
/// Services that start before this one: `NAME[:CONDITION],...`, with the conditions of Compose.
pub const DEPENDS_ON: &str = "weft.depends-on";
/// Marks a volume that has no name in its Compose file.
pub const UNNAMED: &str = "weft.compose.unnamed";
/// Label of a volume with the directory of a project that it stands for.
pub const DIRECTORY: &str = "weft.compose.directory";
/// Label of a service of a project whose host paths are the same on all nodes, if it is `true`.
pub const ANY_NODE: &str = "weft.compose.any-node";
/// Label of a service whose new volumes go to the host of its project if they can.
pub const NEAR_HOST: &str = "weft.compose.near-host";
/// Paths that tie no service to a node.
pub const ON_EVERY_HOST: [&str; 4] =
    ["/etc/localtime", "/etc/timezone", "/lib/modules", "/dev/net/tun"];

/// Owner and mode of the directory of a project that an empty volume stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FirstOwner {
    pub user: u32,
    pub group: u32,
    pub mode: u32,
}

impl FirstOwner {
    /// Label of a mount: `USER:GROUP:MODE`, in numbers.
    pub const LABEL: &str = "weft.compose.owner";

    pub fn of(labels: &BTreeMap<String, String>) -> Option<Self> {
        let mut parts = labels.get(Self::LABEL)?.split(':');
        let mut number = |radix| u32::from_str_radix(parts.next()?, radix).ok();
        Some(Self { user: number(10)?, group: number(10)?, mode: number(8)? })
    }

    pub fn to_label(self) -> String {
        format!("{}:{}:{:o}", self.user, self.group, self.mode)
    }
}

/// State of another service that a new service waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Started,
    Healthy,
    Completed,
}

/// Returns the stack of the object with these labels.
pub fn name(labels: &BTreeMap<String, String>) -> Option<&str> {
    labels.get(NAMESPACE).map(String::as_str)
}

/// Returns the dependencies of the service with these labels.
pub fn dependencies(labels: &BTreeMap<String, String>) -> impl Iterator<Item = (&str, Condition)> {
    let entries = labels.get(DEPENDS_ON).into_iter().flat_map(|list| list.split(','));
    entries.map(|entry| match entry.split_once(':').unwrap_or((entry, "")) {
        (name, "service_healthy") => (name, Condition::Healthy),
        (name, "service_completed_successfully") => (name, Condition::Completed),
        (name, _) => (name, Condition::Started),
    })
}

/// Returns the template that stands for a text, for the variables of a service.
pub fn literal(text: &str) -> String {
    text.replace("{{", r#"{{"{{"}}"#)
}

/// End of the name of a volume that each replica has for itself.
pub const SLOT: &str = ".{{.Task.Slot}}";
/// Length at which a derived name is cut, before its hash.
pub const STEM_MAX: usize = 55;

/// Returns the name of the object for a path. Volumes are found by it, so it must never change.
pub fn derived_name(owner: &str, path: &str) -> String {
    let words = path.split(|c: char| !c.is_ascii_alphanumeric()).filter(|it| !it.is_empty());
    let stem = format!("{owner}_{}", Vec::from_iter(words).join("-"));
    let hash = Sha256::digest(format!("{owner} {path}"));
    format!("{stem:.STEM_MAX$}-{:02x}{:02x}{:02x}", hash[0], hash[1], hash[2])
}
