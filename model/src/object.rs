//! Objects of the cluster. Specs come from users and statuses from observers; everything else is
//! decided by the leader and set by commands.

mod client;
mod cluster;
mod container;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

pub use client::{ClientCertificate, ClientRole, SERIALS_BETWEEN};
pub use cluster::{Cluster, ClusterSpec, ExtraToken, Secret, SecretKey, Tokens};
pub use container::{Container, Endpoint, HealthState, LastRun, PortBinding, Wanted};

use crate::{
    id::{AttachmentId, ContainerId, NetworkId, NodeId, ServiceId, TaskId},
    schema::is_default,
    spec::{
        ContainerSpec, NetworkSpec, NetworkUse, NodeSpec, Policy, Reservations, ServicePort,
        ServiceSpec, UpdateConfig,
    },
    task_state::{Desired, TaskState},
    time::Time,
    tunnel::Tunnel,
};

/// Metadata of every object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meta {
    /// Number of changes, including the creation.
    pub version: u64,
    pub created: Time,
    pub updated: Time,
}

impl Meta {
    /// Returns the metadata of a new object.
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
}

// ---- nodes

/// Connection state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    /// Joined, but not yet connected.
    Unknown,
    /// Connected.
    Ready,
    /// Unreachable for a few seconds: its tasks are hidden from DNS and VIPs, if their services
    /// have others.
    Silent,
    /// Unreachable for longer: its tasks are replaced.
    Down,
}

impl NodeState {
    /// Returns the name shown in tables.
    pub fn word(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Ready => "ready",
            Self::Silent => "silent",
            Self::Down => "down",
        }
    }
}

/// Description of a node, reported by the node itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDescription {
    /// Host name; need not be unique.
    pub hostname: String,
    /// Address for control connections.
    pub address: SocketAddr,
    /// VTEP: source and destination address of VXLAN packets.
    pub data_path: IpAddr,
    /// "linux"
    pub os: String,
    /// "x86_64"
    pub architecture: String,
    /// Version of the daemon.
    pub engine_version: String,
    /// Billionths of a CPU.
    pub nano_cpus: u64,
    /// Bytes.
    pub memory: u64,
    /// Prefixes of the node's routes and resolvers, which automatically chosen subnets must not
    /// overlap.
    pub used_prefixes: BTreeSet<IpNet>,
    /// Expiry of the node's certificate; `None` while the node joins.
    #[serde(default)]
    pub certificate_expires: Option<Time>,
    /// Whether the kernel has no IPv6.
    #[serde(default, skip_serializing_if = "is_default")]
    pub no_ipv6: bool,
    /// Identifier of the machine, which differs on a machine with a copy of its disk; empty if
    /// unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub machine: String,
    /// ID of the root that issued the node's certificate, as in [`RootRotation`]; empty while the
    /// node joins.
    #[serde(default, skip_serializing_if = "is_default")]
    pub certificate_root: String,
    /// ID of the root certificate that the node trusts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub trusted_root: String,
    /// Published ports in ingress mode that the node cannot bind, such as `8080/tcp`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unavailable_ports: BTreeSet<String>,
}

/// A node that was removed while its tasks may still have been running. Its addresses stay reserved
/// until it reports that it has cleaned up, or an administrator frees them with force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedNode {
    /// ID that the node had as a member.
    pub id: NodeId,
    pub hostname: String,
    pub address: SocketAddr,
    /// VTEP address.
    pub data_path: IpAddr,
    /// Time of the removal.
    pub since: Time,
}

/// A machine in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Also the name in its certificates.
    pub id: NodeId,
    pub meta: Meta,
    /// Number used in Raft and in derived addresses; never reused.
    pub number: u64,
    /// Set by operators.
    pub spec: NodeSpec,
    /// Reported by the node.
    pub description: NodeDescription,
    pub state: NodeState,
    /// Time of the last change of `state`.
    pub since: Time,
    /// Reason for `state`.
    pub message: String,
    /// Whether the node is down because it has left the cluster and cleaned up.
    #[serde(default)]
    pub left: bool,
    /// Incarnation of the Raft store, for managers; checked by the other managers.
    pub raft_incarnation: Option<String>,
    /// WireGuard keys, once the node has reported them.
    #[serde(default)]
    pub tunnel: Option<Tunnel>,
}

impl Network {
    /// Returns whether the members have IPv6 addresses.
    pub fn has_ipv6(&self) -> bool {
        self.subnets.iter().any(|subnet| subnet.cidr.addr().is_ipv6())
    }
}

impl Node {
    /// Returns whether DNS and VIPs include the running tasks of the node.
    pub fn in_touch(&self) -> bool {
        match self.state {
            NodeState::Ready => true,
            NodeState::Unknown | NodeState::Silent | NodeState::Down => false,
        }
    }
}

// ---- networks

/// A subnet of a network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subnet {
    pub cidr: IpNet,
    /// Gateway address, the same on every node.
    pub gateway: IpAddr,
    /// Part of the subnet that addresses are chosen from.
    pub range: IpNet,
    /// Addresses that are never assigned, by name.
    pub auxiliary: BTreeMap<String, IpAddr>,
    /// Most recently assigned address.
    pub cursor: Option<IpAddr>,
    /// Recently released addresses, with the time of release.
    pub resting: BTreeMap<IpAddr, Time>,
}

/// A network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// Unique and never reused.
    pub id: NetworkId,
    pub meta: Meta,
    pub spec: NetworkSpec,
    /// VNI, for overlays only.
    pub vni: Option<u32>,
    /// IPv4 and IPv6 subnets; at least one, except for `host` and `none`.
    pub subnets: Vec<Subnet>,
    /// Whether traffic between nodes is encrypted, for overlays only.
    #[serde(default)]
    pub encrypted: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub policies: Vec<Arc<Policy>>,
}

/// Owner of an attachment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Holder {
    /// The container of a task.
    Task(TaskId),
    /// An external network namespace: the [`ExternalAttachment`] object with the ID of the attachment.
    #[serde(rename = "Foreign")]
    External(AttachmentId),
    /// A container of this node.
    Container(ContainerId),
}

/// An external network namespace (of another runtime or of a test), attached to an attachable
/// network by an administrator of its node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Foreign")]
pub struct ExternalAttachment {
    /// Unique and never reused; the same as that of the attachment.
    pub id: AttachmentId,
    pub meta: Meta,
    /// DNS name, unique on the network.
    pub name: String,
    /// Further DNS names, which other members may share.
    pub aliases: Vec<String>,
    pub network: NetworkId,
    /// Node of the namespace.
    pub node: NodeId,
    /// Service whose name also resolves to the namespace, in addition to the service's own tasks.
    pub service: Option<ServiceId>,
    /// Whether the node has verified the attachment in the kernel.
    pub ready: bool,
}

/// Membership of one network namespace in one network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    pub id: AttachmentId,
    pub network: NetworkId,
    pub holder: Holder,
    /// One address per IP family of the network.
    pub addresses: Vec<IpAddr>,
    /// MAC address: derived from the IP addresses, unless a container requested another.
    pub mac: [u8; 6],
    /// Node of the holder, once it is decided; always `None` on a node-local network.
    pub node: Option<NodeId>,
}

// ---- services and tasks

/// Progress of a rolling update.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateStatus {
    pub state: UpdateState,
    pub started: Time,
    pub completed: Option<Time>,
    /// Description for users.
    pub message: String,
}

/// Phases of a rolling update.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateState {
    /// Tasks are being replaced.
    Updating,
    /// A task failed; no more tasks are replaced.
    Paused,
    /// All tasks match the spec.
    Completed,
    /// The previous spec is being restored.
    RollbackStarted,
    /// A task failed during the rollback.
    RollbackPaused,
    /// The previous spec has been restored.
    RollbackCompleted,
}

impl UpdateState {
    /// Returns the name in JSON, as in Docker.
    pub fn word(self) -> &'static str {
        match self {
            Self::Updating => "updating",
            Self::Paused => "paused",
            Self::Completed => "completed",
            Self::RollbackStarted => "rollback_started",
            Self::RollbackPaused => "rollback_paused",
            Self::RollbackCompleted => "rollback_completed",
        }
    }
}

/// A service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// Unique and never reused.
    pub id: ServiceId,
    pub meta: Meta,
    pub spec: Arc<ServiceSpec>,
    /// Spec before the last change.
    pub previous: Option<Arc<ServiceSpec>>,
    /// Version of the service at the last change that affects its tasks.
    pub spec_version: u64,
    /// Virtual addresses by network: one per IP family.
    pub vips: BTreeMap<NetworkId, Vec<IpAddr>>,
    /// Current or most recent rolling update.
    pub update: Option<UpdateStatus>,
}

impl Service {
    /// Returns whether the task is a success of the current run of this job.
    pub fn is_completed_by(&self, task: &Task) -> bool {
        self.spec.mode.is_job()
            && task.spec_version == self.spec_version
            && task.status.state == TaskState::Complete
            && task.desired != Desired::Remove
    }

    /// Returns the settings of the current or most recent update. For a rollback, those of the spec
    /// that is undone take precedence.
    pub fn update_config(&self) -> UpdateConfig {
        let undone = self.previous.as_ref().and_then(|spec| spec.rollback);
        let is_rollback = self.update.as_ref().is_some_and(|update| {
            matches!(update.state, UpdateState::RollbackStarted | UpdateState::RollbackPaused)
        });
        undone.or(self.spec.rollback).filter(|_| is_rollback).unwrap_or(self.spec.update)
    }
}

/// Position of a task within its service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Slot {
    /// The n-th replica, from 1.
    Replica(u32),
    /// The task of a global service on this node.
    Node(NodeId),
}

/// Observed status of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskStatus {
    pub state: TaskState,
    /// Time of the last change of `state`.
    pub since: Time,
    /// Description for users: "started", "task: non-zero exit (1)".
    pub message: String,
    /// Error message; empty if there was no error.
    pub error: String,
    pub exit_code: Option<i32>,
    /// PID of the container's first process on its node.
    pub pid: u32,
    /// Whether the health check has failed too often: the task is hidden from DNS and VIPs, and
    /// about to end.
    #[serde(default)]
    pub unhealthy: bool,
}

/// Progress of a task that keeps its connections for a while before it stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    /// Longest wait for the connections to end.
    pub timeout: Duration,
    /// Revision of the state that took the task out of names, VIPs and published ports.
    pub revision: u64,
    /// Whether the nodes have applied that revision, so that no new connections arrive.
    pub withdrawn: bool,
}

/// A task: one container of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    /// ID of the task and of its container.
    pub id: TaskId,
    pub meta: Meta,
    pub service: ServiceId,
    /// Name of the service, kept after the service is removed.
    pub service_name: String,
    pub slot: Slot,
    /// Container configuration, from the service's spec.
    pub container: Arc<ContainerSpec>,
    pub networks: Arc<Vec<NetworkUse>>,
    /// Published ports, from the service's spec.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ports: Arc<Vec<ServicePort>>,
    /// Set when a running task of a service with a drain timeout is told to stop.
    #[serde(default, skip_serializing_if = "is_default")]
    pub drain: Option<Drain>,
    /// Whether the task joins a VIP that is in use, and so gets connections only once it listens.
    #[serde(default, skip_serializing_if = "is_default")]
    pub takes_over: bool,
    /// `Service::spec_version` at the creation of the task.
    pub spec_version: u64,
    pub node: Option<NodeId>,
    pub desired: Desired,
    pub status: TaskStatus,
    /// Attachments, in the order of `networks`.
    pub attachments: Vec<AttachmentId>,
    /// Earliest start time.
    pub start_at: Time,
    /// Number of tasks in this slot that failed in a row before this one.
    pub attempt: u32,
    /// Resources set aside on the node until the task has ended.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reservations: Reservations,
    /// Time at which the container started to run; `None` if it never ran.
    #[serde(default)]
    pub ran_since: Option<Time>,
    /// Reason why the task is pending.
    pub stuck: Option<PendingReason>,
    /// Whether the node has cleaned up the task, or never had it.
    pub released: bool,
}

impl Task {
    /// Returns the task's name: `web.1`, or `web.<short node ID>` for a global service.
    pub fn name(&self) -> String {
        match self.slot {
            Slot::Replica(number) => format!("{}.{number}", self.service_name),
            Slot::Node(node) => format!("{}.{}", self.service_name, node.short()),
        }
    }

    /// Returns the task's name in reverse order, `1.web`: hosts in URLs may not end in a numeric
    /// label, as `web.1` does.
    pub fn host_name(&self) -> String {
        match self.slot {
            Slot::Replica(number) => format!("{number}.{}", self.service_name),
            Slot::Node(node) => format!("{}.{}", node.short(), self.service_name),
        }
    }

    /// Returns the container's name: `web.1.<task ID>`, with the ID cut to 25 digits as in Docker.
    /// With the whole ID, the name would be longer than a DNS label may be (63 bytes, RFC 1035
    /// section 2.3.4), and the container could not be looked up.
    pub fn container_name(&self) -> String {
        const DIGITS: usize = 25;
        format!("{}.{}", self.name(), &self.id.to_string()[..DIGITS])
    }

    /// Returns whether the task should run and does not yet.
    pub fn is_starting(&self) -> bool {
        self.is_live() && self.status.state < TaskState::Running
    }

    /// Returns whether the task should run, runs and is healthy.
    pub fn is_ready(&self) -> bool {
        self.is_live() && self.status.state == TaskState::Running && !self.status.unhealthy
    }

    /// Returns whether the task should run and still can.
    pub fn is_live(&self) -> bool {
        self.desired == Desired::Running && !self.status.state.is_final()
    }
}
