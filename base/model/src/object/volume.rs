//! Bindings of volumes to the nodes that have their data.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::Hasher,
};

use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher24;

use super::Meta;
use crate::{
    id::{NodeId, TaskId},
    schema::is_default,
};

/// The node on which the tasks that mount a volume run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeBinding {
    pub name: String,
    pub meta: Meta,
    pub node: NodeId,
    /// Name of the node, kept after the node is removed.
    pub hostname: String,
    pub mark: VolumeMark,
    /// The tasks that were told to write the mark, until one is known to have done so.
    pub markers: BTreeSet<TaskId>,
}

/// The mark that a node must find on its disk before a task gets a bound volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeMark {
    /// Greater than that of every earlier binding of the name. The node stores it with the volume.
    pub generation: u64,
    pub stage: VolumeStage,
}

/// Known state of a bound volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeStage {
    /// The volume need not exist yet. The binding ends if no task gets as far as creating it.
    Reserved,
    /// The volume exists, with any generation.
    Adopted,
    /// The volume exists, with the generation of the binding.
    Marked,
}

/// The managers' verdict on a volume that is not bound to the node that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyStatus {
    /// A service would mount it, or it may be the last copy.
    Needed,
    /// The copy of this generation has been replaced by one on another node, or forgotten.
    GivenUp(u64),
}

/// The named volumes of a node that matter to the placement of tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeVolumes {
    /// Volumes with files on the node's disk, and their generations; 0: never bound.
    pub filled: BTreeMap<String, u64>,
    /// Volumes that mount another file system, such as NFS, and the digests of their options.
    pub mounted: BTreeMap<String, u64>,
    /// The mounted volumes that another node has only if it defines them too: all but a tmpfs, and
    /// those that a plugin has on all nodes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub defined: BTreeSet<String>,
    /// The mounted volumes that a plugin has on all nodes, and the names of their plugins.
    #[serde(default, skip_serializing_if = "is_default")]
    pub global: BTreeMap<String, String>,
    /// The `global` volumes that a container of the node has mounted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub held: BTreeSet<String>,
    /// The `defined` volumes that mount a directory or device of the node, or have a plugin of it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub on_disk: BTreeSet<String>,
    /// The `defined` volumes that mount a network file system.
    #[serde(default, skip_serializing_if = "is_default")]
    pub remote: BTreeSet<String>,
    /// Volumes without files that were bound, and their generations.
    #[serde(default, skip_serializing_if = "is_default")]
    pub empty: BTreeMap<String, u64>,
    /// Volumes whose record on the disk says that they were given up.
    #[serde(default, skip_serializing_if = "is_default")]
    pub given_up: BTreeSet<String>,
    /// Set by a recovery of the cluster, until the node reports again: it may have a later copy
    /// than any binding up to this generation.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unknown_after: Option<u64>,
    /// The stack for which each of the `filled` and `empty` volumes was created, or an empty text.
    #[serde(default, skip_serializing_if = "is_default")]
    pub owners: BTreeMap<String, String>,
}

impl NodeVolumes {
    /// Maximum number of names of each kind that a node reports.
    pub const MAX: usize = 1_024;

    /// Separates the name of a volume from the ID of the move in the name of its old copy.
    pub const MOVED: &str = ".moved-";

    /// Returns the generation of a volume on the node's disk.
    pub fn generation(&self, name: &str) -> Option<u64> {
        self.filled.get(name).or(self.empty.get(name)).copied()
    }

    /// Returns whether the options of a local volume mount a network file system.
    pub fn is_remote(options: &BTreeMap<String, String>) -> bool {
        const TYPES: [&str; 9] =
            ["nfs", "nfs4", "cifs", "smb3", "ceph", "glusterfs", "lustre", "9p", "virtiofs"];
        options.get("type").is_some_and(|kind| TYPES.contains(&kind.as_str()))
    }

    /// Returns a number that stands for the options of a volume, which may contain a password.
    pub fn digest(options: &BTreeMap<String, String>) -> u64 {
        let mut hasher = SipHasher24::new();
        for text in options.iter().flat_map(|(key, value)| [key, value]) {
            hasher.write(text.as_bytes());
            hasher.write(&[0]);
        }
        hasher.finish()
    }
}
