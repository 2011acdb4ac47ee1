//! Bindings of volumes to the nodes that have their data.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Meta;
use crate::id::{NodeId, TaskId};

/// The node on which the tasks that mount a volume run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeBinding {
    /// Name of the volume.
    pub name: String,
    pub meta: Meta,
    pub node: NodeId,
    /// Name of the node, kept after the node is removed.
    pub hostname: String,
    pub mark: VolumeMark,
    /// The tasks that were told to write the mark, until one is known to have done so.
    pub markers: BTreeSet<TaskId>,
}

/// What a node must find on its disk before a task gets a bound volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeMark {
    /// Greater than that of every earlier binding of the name. The node stores it with the volume.
    pub generation: u64,
    pub stage: VolumeStage,
}

/// What is known about a bound volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeStage {
    /// The volume need not exist yet. The binding ends if no task gets as far as creating it.
    Reserved,
    /// The volume exists, with any generation.
    Adopted,
    /// The volume exists, with the generation of the binding.
    Marked,
}

/// The named volumes of a node that matter to the placement of tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeVolumes {
    /// Volumes with files on the node's disk.
    pub filled: BTreeSet<String>,
    /// Volumes that mount another file system, such as NFS.
    pub mounted: BTreeSet<String>,
}

impl NodeVolumes {
    /// Maximum number of names of each kind that a node reports.
    pub const MAX: usize = 1_024;
}
