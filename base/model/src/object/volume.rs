//! Bindings of volumes to the nodes that have their data.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::Hasher,
};

use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher24;

use super::{
    Meta,
    stamp::{Stamp, VolumeId, VolumeMark},
};
use crate::{
    id::{NodeId, TaskId},
    schema::is_default,
};

/// A volume, or a written directory of a host, with the node that has its data. A node has one of each name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeBinding {
    /// For a directory, its absolute path.
    pub name: String,
    pub meta: Meta,
    pub node: NodeId,
    /// Name of the node, kept after the node is removed.
    pub hostname: String,
    /// For a directory, which has no stamp: the node's [`super::NodeDescription::machine`]. It finds the
    /// host if that joins again.
    #[serde(default, skip_serializing_if = "is_default")]
    pub machine: String,
    pub mark: VolumeMark,
    /// The tasks that were told to write the mark, until one is known to have done so.
    pub markers: BTreeSet<TaskId>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub claims: BTreeSet<Claim>,
}

/// A slot that has been given a volume, and gets no other of that name. It outlasts its service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Claim {
    pub service: String,
    pub slot: u32,
    /// Empty if the service is of none.
    pub stack: String,
}

impl VolumeBinding {
    pub fn is_path(&self) -> bool {
        self.name.starts_with('/')
    }

    pub fn is_claimed_by(&self, service: &str) -> bool {
        self.claims.iter().any(|claim| claim.service == service)
    }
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
    /// The IDs in the stamps of the `filled` and `empty` volumes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ids: BTreeMap<String, VolumeId>,
    /// The written paths that are no directories of the node's disks: files, sockets, devices and shares.
    #[serde(default, skip_serializing_if = "is_default")]
    pub other_paths: BTreeSet<String>,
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

    /// Enters the parts of a stamp other than its generation.
    pub fn note_stamp(&mut self, name: &str, stamp: Stamp) {
        self.given_up.extend(stamp.given_up.then(|| name.to_owned()));
        self.ids.extend(stamp.id.is_known().then(|| (name.to_owned(), stamp.id)));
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
