//! The history of a stack.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{spec::ServiceSpec, time::Time};

/// The objects of a stack after a deployment or rollback.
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
}

impl StackRelease {
    pub const KEPT: usize = 10;
}
