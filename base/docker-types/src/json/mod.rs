//! Docker's JSON objects, their conversions from and to the API's messages, and the rows and pages
//! that show them. Pure functions.

pub mod answer;
pub mod attachment;
pub mod cluster;
pub mod container;
pub mod container_spec;
pub mod endpoint;
pub mod event;
pub mod exec;
pub mod image;
pub mod info;
pub mod links;
pub mod meta;
pub mod mount;
pub mod network;
pub mod node;
pub mod plugin;
pub mod port;
pub mod pretty;
pub mod process;
pub mod registry;
pub mod rollout;
pub mod schedule;
pub mod secret;
pub mod service;
pub mod service_spec;
pub mod stats;
pub mod swarm;
pub mod task;
pub mod task_spec;
pub mod tunnel;
pub mod version;
pub mod volume;

use std::collections::BTreeMap;

pub use weft_model::id::SHORT as SHORT_ID;

/// Whether lists truncate IDs and texts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trunc {
    Yes,
    No,
}

impl Trunc {
    pub fn unless(no_trunc: bool) -> Self {
        if no_trunc { Self::No } else { Self::Yes }
    }

    pub fn id(self, id: &str) -> String {
        match self {
            Self::Yes => id.chars().take(SHORT_ID).collect(),
            Self::No => id.to_owned(),
        }
    }
}

/// Formats labels as `a=b,c=d`.
pub fn label_text(map: &BTreeMap<String, String>) -> String {
    let labels: Vec<String> = map.iter().map(|(key, value)| format!("{key}={value}")).collect();
    labels.join(",")
}

/// Returns the address of a CIDR without the prefix length.
pub fn address(cidr: &str) -> &str {
    cidr.split('/').next().unwrap_or(cidr)
}

/// Returns the prefix length of a CIDR, or 0 if there is none.
pub fn prefix(cidr: &str) -> u8 {
    cidr.split_once('/').and_then(|(_, bits)| bits.parse().ok()).unwrap_or(0)
}

/// Returns the first address of a family. IPv6 addresses contain a colon.
pub fn of_family(cidrs: &[String], v6: bool) -> &str {
    cidrs.iter().find(|cidr| cidr.contains(':') == v6).map_or("", String::as_str)
}
