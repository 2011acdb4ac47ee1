//! Objects of the cluster. Specs come from users and statuses from observers; everything else is
//! decided by the leader and set by commands.

mod client;
mod cluster;
mod container;
mod device;
mod fit;
mod host;
mod network;
mod node;
mod node_health;
mod plugin;
mod route_move;
mod runs;
mod service;
mod stack_release;
mod stamp;
mod vacant_route;
mod volume;
mod volume_move;

use serde::{Deserialize, Serialize};

pub use client::{ClientCertificate, ClientRole, SERIALS_BETWEEN};
pub use cluster::{Cluster, ClusterSpec, DAEMON_GRACE, ExtraToken, SecretKey, Tokens};
pub use container::{Container, Endpoint, HealthState, LastRun, Wanted};
pub use device::{DeviceAccess, DeviceGateway};
pub use host::HostBinding;
pub use network::{Attachment, ExternalAttachment, Holder, Network, Subnet};
pub use node::{
    BrokenPath, Node, NodeAddresses, NodeDescription, NodeState, RemovedNode, closed_recheck,
};
pub use node_health::{NodeHealth, Shortage};
pub use plugin::{Allocation, DriverState, NodePlugin, PluginPool, PluginResource, Release};
pub use route_move::{Rejection, RouteMove};
pub use runs::{JobResult, JobRun, JobRuns, SkipReason};
pub use service::{Cause, Drain, Service, Slot, Task, TaskStatus, UpdateState, UpdateStatus};
pub use stack_release::StackRelease;
pub use stamp::{CopyStatus, Stamp, StampError, VolumeId, VolumeMark, VolumeStage};
pub use vacant_route::VacantRoute;
pub use volume::{Claim, NodeVolumes, VolumeBinding};
pub use volume_move::{MoveProgress, MoveSpec, MoveStage, VolumeMove, check_room};

use crate::time::Time;
pub use crate::{
    root::Secret,
    spec::bound::{BoundPorts, PortBinding},
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meta {
    /// Grows with each change.
    pub version: u64,
    pub created: Time,
    pub updated: Time,
}

impl Meta {
    pub fn new(now: Time) -> Self {
        Self { version: 1, created: now, updated: now }
    }

    /// Records a change.
    pub fn touch(&mut self, now: Time) {
        self.version += 1;
        self.updated = now;
    }
}

/// Reason why an object has not reached its desired state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Stuck")]
pub struct PendingReason {
    pub reason: String,
    /// Suggested fix; may be empty.
    pub hint: String,
    /// Time from which the reason has applied.
    pub since: Time,
    /// Whether a task waits for a service that it depends on.
    #[serde(default, skip_serializing_if = "crate::schema::is_default")]
    pub awaits_service: bool,
}
