//! The history of a stack.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{id::NetworkId, schema::is_default, spec::ServiceSpec, time::Time};

/// The objects of a stack after a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackRelease {
    /// From 1.
    pub number: u64,
    pub time: Time,
    /// The number of the release that a rollback has returned to.
    pub restores: Option<u64>,
    /// Whether one of its services was rolled back, or the next release has found it unfinished.
    pub failed: bool,
    pub services: Vec<Arc<ServiceSpec>>,
    /// The versions of the networks, secrets and configs in use, by `KIND NAME`.
    pub objects: BTreeMap<String, u64>,
    /// Empty if unknown.
    #[serde(default)]
    pub actor: String,
    /// Whether a single command has made it, which has replaced no task, or only the content of a secret.
    #[serde(default, skip_serializing_if = "is_default")]
    pub adjusts: bool,
    /// Whether the managers have made it by themselves, after a failure.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_automatic: bool,
    /// The names of the networks in use. A stack that is deployed again gets new ones of these names.
    #[serde(default, skip_serializing_if = "is_default")]
    pub networks: BTreeMap<NetworkId, String>,
    /// See [`crate::team::Note::batch`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub batch: String,
}

impl StackRelease {
    /// Number of deployments and rollbacks in a history.
    pub const KEPT: usize = 10;
    /// Number of other changes in a history.
    pub const CHANGES_KEPT: usize = 20;

    pub fn service(&self, name: &str) -> Option<&Arc<ServiceSpec>> {
        self.services.iter().find(|spec| spec.name == name)
    }
}
