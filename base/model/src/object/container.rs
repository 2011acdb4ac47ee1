//! Containers created by `weft run`. They are part of the node's own state, never of the cluster's.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Meta;
use crate::{
    id::{AttachmentId, ContainerId, NetworkId},
    spec::{EndpointSpec, RunSpec, Scope, bound::PortBinding},
    time::Time,
};

/// Target state of a container, ordered towards removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Wanted {
    /// Running, or restarted according to the restart policy.
    Running,
    Stopped,
    /// Deleted. This state is final.
    Removed,
}

/// Membership of a container in one network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    pub spec: EndpointSpec,
    /// ID of the [`Attachment`](super::Attachment): in this state for a node-local network, in the
    /// node's assignments for a cluster network.
    pub attachment: AttachmentId,
    /// Name of the interface in the container.
    pub ifname: String,
}

impl Endpoint {
    /// Returns whether the cluster manages the attachment.
    pub fn is_on_cluster_network(&self) -> bool {
        self.spec.scope == Scope::Cluster
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HealthState {
    /// No probe has succeeded yet, and the start period is not over.
    Starting,
    /// The last probe succeeded.
    Healthy,
    /// As many probes in a row have failed as the spec allows.
    Unhealthy,
}

impl HealthState {
    /// Returns "starting", "healthy" or "unhealthy".
    pub fn word(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Healthy => "healthy",
            Self::Unhealthy => "unhealthy",
        }
    }
}

/// A run of a container that has ended or failed to start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastRun {
    /// Value of [`Container::starts`] for this run.
    pub start: u64,
    /// Exit code of the command; 128 + N after signal N; 125, 126 or 127 if it never ran.
    pub exit_code: i32,
    /// Error message; empty if there was no error.
    pub error: String,
    /// Whether the kernel killed the container because of its memory use.
    pub oom: bool,
    /// Time at which the command was, or should have been, started.
    pub started: Time,
    pub finished: Time,
    /// Number of restarts by policy since that start.
    pub restarts: u32,
    /// Health at the end; `None` without a health check.
    pub health: Option<HealthState>,
}

/// A container of this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Container {
    /// Unique and never reused.
    pub id: ContainerId,
    pub meta: Meta,
    pub spec: Arc<RunSpec>,
    /// Target state.
    pub wanted: Wanted,
    /// Number of starts and restarts requested by the user; 0: never started.
    pub starts: u64,
    /// Attachments to networks; initially those of the spec, in the same order.
    pub endpoints: Vec<Endpoint>,
    /// Published ports: assigned at each start, and kept until a run ends without a restart.
    pub ports: Vec<PortBinding>,
    /// Most recently ended run.
    pub last: Option<LastRun>,
}

impl Container {
    pub fn endpoint_on(&self, network: NetworkId) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.spec.network == network)
    }
}
