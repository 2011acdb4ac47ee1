//! What a node reports about its own resources.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{id::TaskId, spec::ContainerSpec, time::Time};

/// Each change is an entry of the log, so it has thresholds and no measurements.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeHealth {
    /// Why no container can start; empty if one can.
    pub start_error: String,
    pub shortages: Vec<Shortage>,
    /// The tasks whose containers a user has paused.
    pub paused_tasks: BTreeSet<TaskId>,
    /// For each task that has one, the path of a mount whose file system has stopped answering.
    pub silent_mounts: BTreeMap<TaskId, String>,
    /// For each task that has one, why a mount does not keep what the task writes.
    pub faulty_mounts: BTreeMap<TaskId, String>,
    /// The cgroup controllers that the kernel lacks.
    pub missing_controllers: BTreeSet<String>,
    /// Times of the recent backups that this node has made, by volume or [`Self::CLUSTER_STATE`].
    pub backups: BTreeMap<String, Vec<Time>>,
}

/// A resource that is nearly used up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortage {
    /// Such as `disk space`.
    pub resource: String,
    /// The highest threshold that its use has reached.
    pub percent: u32,
    /// A command for the node.
    pub hint: String,
}

impl Shortage {
    /// The percentage of a table that has lately had no room for an entry.
    pub const OVERFLOW: u32 = 100;
}

impl NodeHealth {
    /// Stands for the state of the cluster. No volume can have this name.
    pub const CLUSTER_STATE: &str = "(cluster)";
    pub const BACKUPS_KEPT: usize = 8;

    /// Returns a missing controller that a limit of the container needs.
    pub fn ignored_limit(&self, container: &ContainerSpec) -> Option<&'static str> {
        let limits = container.limits;
        [("memory", limits.memory > 0), ("cpu", limits.nano_cpus > 0), ("pids", limits.pids > 0)]
            .into_iter()
            .find(|(controller, is_set)| *is_set && self.missing_controllers.contains(*controller))
            .map(|(controller, _)| controller)
    }
}
