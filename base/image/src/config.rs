//! Image configs, and how a user's options change them.

mod instruction;
mod merge;
mod public;
mod signal;
mod spelling;

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};

use crate::{digest::Digest, platform::Platform};

pub use instruction::InstructionError;
pub use merge::{DEFAULT_PATH, NoCommand, Options, merge_env};
pub use public::without_environment;
pub use signal::{signal_name, signal_number};
pub use spelling::respell;

/// Config of an image. The digest of this document is the image's ID. Read it with
/// [`crate::json`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageConfig {
    #[serde(default)]
    pub architecture: String,
    #[serde(default)]
    pub os: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
    /// Time of creation in RFC 3339 format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    #[serde(default, deserialize_with = "or_default")]
    pub config: RunConfig,
    pub rootfs: Layers,
    #[serde(default, deserialize_with = "or_default")]
    pub history: Vec<History>,
}

impl ImageConfig {
    /// Returns the image's platform. An image that names none is taken to be for this machine.
    pub fn platform(&self) -> Platform {
        if self.os.is_empty() || self.architecture.is_empty() {
            return Platform { variant: None, ..Platform::host() };
        }
        let variant = self.variant.clone().filter(|variant| !variant.is_empty());
        Platform { os: self.os.clone(), architecture: self.architecture.clone(), variant }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layers {
    #[serde(rename = "type", default)]
    pub kind: String,
    /// Digests of the uncompressed layer archives, lowest layer first.
    #[serde(default, deserialize_with = "or_default")]
    pub diff_ids: Vec<Digest>,
}

/// Settings for containers of the image. Docker writes `null` for many empty fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RunConfig {
    #[serde(deserialize_with = "crate::json::words")]
    pub entrypoint: Vec<String>,
    #[serde(deserialize_with = "crate::json::words")]
    pub cmd: Vec<String>,
    /// Environment variables as `KEY=VALUE`.
    #[serde(deserialize_with = "or_default")]
    pub env: Vec<String>,
    /// User and optional group, names or numbers: `www-data:33`.
    #[serde(deserialize_with = "or_default")]
    pub user: String,
    #[serde(deserialize_with = "or_default")]
    pub working_dir: String,
    /// Ports such as `80/tcp`; the values are empty.
    #[serde(deserialize_with = "or_default")]
    pub exposed_ports: BTreeMap<String, Empty>,
    /// Paths that get a volume; the values are empty.
    #[serde(deserialize_with = "or_default")]
    pub volumes: BTreeMap<String, Empty>,
    #[serde(deserialize_with = "or_default")]
    pub labels: BTreeMap<String, String>,
    /// Signal name or number: `SIGTERM`, `SIGRTMIN+3`, `15`.
    #[serde(deserialize_with = "or_default")]
    pub stop_signal: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<Healthcheck>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Empty {}

/// Health check of a container. Fields that are 0 or empty are not set. Times are in nanoseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Healthcheck {
    /// `["CMD", ARGS...]`, `["CMD-SHELL", COMMAND]` or `["NONE"]`.
    #[serde(deserialize_with = "or_default")]
    pub test: Vec<String>,
    pub interval: u64,
    pub timeout: u64,
    pub start_period: u64,
    pub start_interval: u64,
    pub retries: u32,
}

/// A step of the image's build.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<String>,
    #[serde(deserialize_with = "or_default")]
    pub created_by: String,
    #[serde(deserialize_with = "or_default")]
    pub comment: String,
    /// Whether the step created no layer.
    pub empty_layer: bool,
}

fn or_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}
