//! The stamp by which a node tells the data of a volume from other files of that name.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{id::ClusterId, schema::is_default};

/// Tells the volumes of one name apart. Its upper half stands for the cluster; the default is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct VolumeId(pub u64);

/// The stamp that a node must find on its disk before a task gets a bound volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeMark {
    /// Greater than that of every earlier binding of the name.
    pub generation: u64,
    pub stage: VolumeStage,
    #[serde(default, skip_serializing_if = "is_default")]
    pub id: VolumeId,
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

/// The record that a node stores with a volume. A volume that was never bound has the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    pub id: VolumeId,
    pub generation: u64,
    /// Whether the copy of that generation has stopped counting.
    pub given_up: bool,
}

/// Why the files on a node are not those of a bound volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StampError {
    Missing,
    Outdated,
    OtherVolume,
}

impl VolumeId {
    pub(crate) fn new(cluster: ClusterId, serial: u64) -> Self {
        Self(Self::half_of(cluster) << 32 | serial & u64::from(u32::MAX))
    }

    /// Never 0.
    fn half_of(cluster: ClusterId) -> u64 {
        u64::from_str_radix(&cluster.short()[..8], 16).expect("an ID is hexadecimal") | 1
    }

    pub fn is_known(self) -> bool {
        self != Self::default()
    }

    pub fn is_of(self, cluster: ClusterId) -> bool {
        self.0 >> 32 == Self::half_of(cluster)
    }
}

impl fmt::Display for VolumeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl VolumeMark {
    /// Judges the stamp that a node has `found`, and returns the one that it must store before a start.
    pub fn accept(self, found: Option<Stamp>) -> Result<Stamp, StampError> {
        let new = Stamp { id: self.id, generation: self.generation, given_up: false };
        if self.stage == VolumeStage::Reserved {
            let is_own = |found: &Stamp| found.id == self.id && !found.given_up;
            return Ok(found
                .filter(|it| is_own(it) && it.generation > self.generation)
                .unwrap_or(new));
        }
        let found = found.ok_or(StampError::Missing)?;
        let is_older = found.generation < self.generation;
        if self.stage == VolumeStage::Adopted && is_older {
            Ok(new)
        } else if found.id.is_known() && self.id.is_known() && found.id != self.id {
            Err(StampError::OtherVolume)
        } else if is_older || found.given_up {
            Err(StampError::Outdated)
        } else {
            Ok(Stamp { id: found.id.max(self.id), ..found })
        }
    }
}

impl Stamp {
    /// Returns whether an unbound volume has the data of a service, so that only a command that names it
    /// may remove it. The lack of a binding proves nothing: the managers may have lost it.
    pub fn is_kept(self, verdict: Option<CopyStatus>, has_files: bool) -> bool {
        match verdict {
            Some(CopyStatus::Needed) => true,
            Some(CopyStatus::GivenUp(generation)) if generation == self.generation => false,
            _ => self.generation > 0 && !self.given_up && has_files,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_of_another_cluster_is_refused_whatever_its_generation() {
        let [own, foreign] = [1, 4].map(|it| VolumeId::new(ClusterId::from_bytes([it; 32]), 7));
        let mark = VolumeMark { generation: 5, stage: VolumeStage::Marked, id: own };
        let found = |id| Some(Stamp { id, generation: 9, given_up: false });
        assert_eq!(mark.accept(found(foreign)), Err(StampError::OtherVolume));
        assert_eq!(mark.accept(found(VolumeId::default())).ok(), found(own));
        assert_eq!(mark.accept(None), Err(StampError::Missing));
        assert!(!foreign.is_of(ClusterId::from_bytes([1; 32])));
    }
}
