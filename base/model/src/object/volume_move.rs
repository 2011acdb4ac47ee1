//! Moves of bound volumes from one node to another.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Meta, VolumeMark};
use crate::{
    id::{MoveId, NodeId, ServiceId},
    time::Time,
};

/// Volumes that change their node together, because tasks mount several of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveSpec {
    /// The volumes, with their marks on the source.
    pub volumes: BTreeMap<String, VolumeMark>,
    pub source: NodeId,
    pub target: NodeId,
    /// The services that mounted the volumes when the move began.
    pub services: BTreeSet<ServiceId>,
    /// Whether a drain has caused the move, so that the end of the drain cancels it.
    pub drains: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeMove {
    pub id: MoveId,
    pub meta: Meta,
    pub spec: MoveSpec,
    /// Generation of the copies on the target.
    pub generation: u64,
    pub stage: MoveStage,
    pub progress: MoveProgress,
    /// Time at which the tasks were told to stop.
    pub stopped: Option<Time>,
    /// Why the move has failed.
    pub error: String,
    /// Whether the failure delays the next attempt of a drain. An update of the source ends that.
    pub delays: bool,
}

/// A move takes these steps in order. It can fail only before `Switched`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MoveStage {
    /// The target gets the images and the files while the tasks run.
    Copying,
    /// The target keeps up with the changes until the tasks may stop.
    Copied,
    Stopping,
    /// No task has the volumes. The target copies the last changes and syncs its disk.
    Finishing,
    /// The volumes are bound to the target.
    Switched,
    /// The target has put its copies in place, so the source may set its own aside.
    Arrived,
    Done,
    Failed,
}

impl MoveStage {
    pub fn next(self) -> Option<Self> {
        Some(match self {
            Self::Copying => Self::Copied,
            Self::Copied => Self::Stopping,
            Self::Stopping => Self::Finishing,
            Self::Finishing => Self::Switched,
            Self::Switched => Self::Arrived,
            Self::Arrived => Self::Done,
            Self::Done | Self::Failed => return None,
        })
    }

    /// Returns whether the move may still fail or switch over.
    pub fn is_undecided(self) -> bool {
        self < Self::Switched
    }

    /// Returns whether no task may get the volumes.
    pub fn excludes_tasks(self) -> bool {
        matches!(self, Self::Stopping | Self::Finishing)
    }

    pub fn is_final(self) -> bool {
        self.next().is_none()
    }

    pub fn word(self) -> &'static str {
        match self {
            Self::Copying => "copying",
            Self::Copied => "copied",
            Self::Stopping => "stopping",
            Self::Finishing => "finishing",
            Self::Switched => "switched",
            Self::Arrived => "arrived",
            Self::Done => "done",
            Self::Failed => "failed",
        }
    }
}

/// Numbers of bytes, as the target has reported them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveProgress {
    /// Size of the volumes when the copy began.
    pub size: u64,
    /// Copied while the tasks ran. Files that change count again.
    pub copied: u64,
    /// Copied after the tasks had stopped.
    pub copied_last: u64,
}

/// Checks that volumes of `size` bytes fit on a node that can spare `free` bytes.
pub fn check_room(node: &str, size: u64, free: u64) -> Result<(), String> {
    const MB: u64 = 1_000_000;
    if size <= free {
        return Ok(());
    }
    let (size, free) = (size.div_ceil(MB), free / MB);
    Err(format!("{node} has too little space: {size}MB are needed, and it can spare {free}MB"))
}
