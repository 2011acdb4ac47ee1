//! Services and their tasks.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

use super::{JobRuns, Meta, PendingReason};
use crate::spec::rules::NetworkRules;
use crate::{
    id::{AttachmentId, NetworkId, NodeId, ServiceId, TaskId},
    schema::is_default,
    spec::{ContainerSpec, NetworkUse, Reservations, ServicePort, ServiceSpec, UpdateConfig},
    task_state::{Desired, TaskState},
    time::Time,
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateStatus {
    pub state: UpdateState,
    pub started: Time,
    pub completed: Option<Time>,
    pub message: String,
    /// Number of slots after which the update pauses, or has paused; 0: it goes on to the end.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pause_after: u32,
    /// After an automatic rollback: the services of the release that have not returned, and why.
    #[serde(default, skip_serializing_if = "is_default")]
    pub not_rolled_back: String,
}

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

impl UpdateStatus {
    /// Start of the message while the update waits for a job, whose name follows.
    pub const WAITS_FOR: &str = "update waits for ";

    /// Returns whether the update has paused on request.
    pub fn is_canary(&self) -> bool {
        self.state == UpdateState::Paused && self.pause_after > 0
    }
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

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// Unique and never reused.
    pub id: ServiceId,
    pub meta: Meta,
    pub spec: Arc<ServiceSpec>,
    /// Spec before the last change, or before the update that later changes have amended.
    pub previous: Option<Arc<ServiceSpec>>,
    /// Spec before the last change, if that was a [`crate::command::UpdateKind::Adjust`]. It makes
    /// the same tasks as `spec`, so it needs no image, secret or volume of its own.
    #[serde(default, skip_serializing_if = "is_default")]
    pub before_adjustment: Option<Arc<ServiceSpec>>,
    /// Version of the service at the last change that affects its tasks, or at the start of a
    /// job's last run.
    pub spec_version: u64,
    /// Virtual addresses by network: one per IP family.
    pub vips: BTreeMap<NetworkId, Vec<IpAddr>>,
    /// Current or most recent rolling update.
    pub update: Option<UpdateStatus>,
    /// Present for a scheduled job. It outlasts the schedule, whose removal must not start a run.
    #[serde(default, skip_serializing_if = "is_default")]
    pub runs: Option<JobRuns>,
    /// If the unfinished `update` is a rebalance: the tasks to replace, with their next nodes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rebalance: BTreeMap<TaskId, NodeId>,
    /// Whether it gets no tasks until it is started. Its last tasks keep their files.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stopped: bool,
    /// When it was last started on request. Earlier tasks do not count for the order of starts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub started: Option<Time>,
    /// Pin from the last `compose pull` or `compose build`, for the next deployment.
    #[serde(default, skip_serializing_if = "is_default")]
    pub next_image: Option<crate::spec::ImagePin>,
    /// For the members of a database: the addresses that each new task of a slot gets, by network.
    #[serde(default, skip_serializing_if = "is_default")]
    pub slot_addresses: BTreeMap<u32, BTreeMap<NetworkId, Vec<IpAddr>>>,
}

impl Service {
    /// Returns the spec that a requested rollback restores.
    pub fn rollback_target(&self) -> Option<&ServiceSpec> {
        self.before_adjustment.as_deref().or(self.previous.as_deref())
    }

    /// Returns the spec, and the previous one until the update is complete: it may be rolled back.
    pub fn specs_in_use(&self) -> impl Iterator<Item = &ServiceSpec> {
        self.previous.as_deref().filter(|_| self.is_updating()).into_iter().chain([&*self.spec])
    }

    /// Returns whether an update or rollback is under way or paused.
    pub fn is_updating(&self) -> bool {
        self.update.as_ref().is_some_and(|update| {
            !matches!(update.state, UpdateState::Completed | UpdateState::RollbackCompleted)
        })
    }

    /// Returns whether this is a job that gets no tasks until its next run.
    pub fn is_between_runs(&self) -> bool {
        self.runs.is_some_and(|runs| runs.last.is_none_or(|run| run.result.is_some()))
    }

    /// Returns the first time of the schedule that has not been handled.
    pub fn next_run(&self) -> Option<Time> {
        self.spec.schedule.as_ref()?.next(self.runs?.handled)
    }

    /// Returns whether the task is a success of the current run of this job.
    pub fn is_completed_by(&self, task: &Task) -> bool {
        self.spec.mode.is_job()
            && task.spec_version == self.spec_version
            && task.status.state == TaskState::Complete
            && task.desired != Desired::Remove
    }

    /// Returns the update or rollback that is replacing tasks.
    pub fn update_in_progress(&self) -> Option<&UpdateStatus> {
        let states = [UpdateState::Updating, UpdateState::RollbackStarted];
        self.update.as_ref().filter(|update| states.contains(&update.state))
    }

    /// Returns the update that is in progress or was paused on request. Rollbacks and rebalances are none.
    pub fn release_on_trial(&self) -> Option<&UpdateStatus> {
        self.update.as_ref().filter(|it| {
            self.rebalance.is_empty() && (it.state == UpdateState::Updating || it.is_canary())
        })
    }

    /// Returns whether an update or rollback was paused, by a failure or on request.
    pub fn is_paused(&self) -> bool {
        let states = [UpdateState::Paused, UpdateState::RollbackPaused];
        self.update.as_ref().is_some_and(|update| states.contains(&update.state))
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

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskStatus {
    pub state: TaskState,
    /// Time of the last change of `state`, or of the readiness of a running task.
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
    /// Whether the readiness check has failed too often: the task gets no new connections until it
    /// passes again.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unready: bool,
    /// Time since which the task is known to pass its [`Task::primary_check`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub primary_since: Option<Time>,
}

impl TaskStatus {
    /// Message of a task that exits because of a `stop` on its node.
    pub const STOPPED_ON_NODE: &str = "stopped by a command on its node";

    pub fn is_stopped_on_node(&self) -> bool {
        self.message == Self::STOPPED_ON_NODE
    }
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
    /// Port of each route, by its name. An update may change it together with the program.
    #[serde(default, skip_serializing_if = "is_default")]
    pub routes: Arc<BTreeMap<String, u16>>,
    /// Set when a running task of a service with a drain timeout is told to stop.
    #[serde(default, skip_serializing_if = "is_default")]
    pub drain: Option<Drain>,
    /// Time until which a member counts as missing, because its node may stop it for a backup.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stops_by: Option<Time>,
    /// Whether the task joins a VIP that is in use, and so gets connections only once it listens.
    #[serde(default, skip_serializing_if = "is_default")]
    pub takes_over: bool,
    /// Whether the task must only be prepared, because its predecessor has not ended yet.
    #[serde(default, skip_serializing_if = "is_default")]
    pub held: bool,
    /// Whether the node of a held task has its image and has created its container.
    #[serde(default, skip_serializing_if = "is_default")]
    pub prepared: bool,
    /// Whether the task's node was down, and has not reported since that the task still runs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unconfirmed: bool,
    /// The present [`ServiceSpec::readiness`] of the task's service.
    #[serde(default, skip_serializing_if = "is_default")]
    pub readiness: bool,
    /// The present [`ServiceSpec::job_timeout`] of the task's service.
    #[serde(default, skip_serializing_if = "is_default")]
    pub timeout: Option<Duration>,
    /// [`ServiceSpec::primary_check`]. An update may change it together with the program.
    #[serde(default, skip_serializing_if = "is_default")]
    pub primary_check: Option<crate::spec::HealthTest>,
    /// Whether a later task may inherit the files of this one, which must then outlast a power cut.
    #[serde(default, skip_serializing_if = "is_default")]
    pub keeps_files: bool,
    /// The first of the tasks whose writable layer and host name this one has. It may have been deleted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub inherits: Option<TaskId>,
    /// [`ServiceSpec::force_update`] of the task's spec.
    #[serde(default, skip_serializing_if = "is_default")]
    pub force_update: u64,
    /// The newest `Service::spec_version` that the task is known to match.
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
    /// Why the task has no node; or, if it has one, why it is not stopped yet.
    pub stuck: Option<PendingReason>,
    /// Whether the node has cleaned up the task, or never had it.
    pub released: bool,
    /// The rules that were enforced when its service was removed. They hold while it stops.
    #[serde(default, skip_serializing_if = "is_default")]
    pub last_rules: Option<Arc<NetworkRules>>,
}

/// Cause of a task's end. Policies go by it, because programs choose their exit codes freely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Exited with code 0 by itself.
    Finished,
    /// Exited with another code, or could not be started.
    Failed,
    /// Stopped because its health check failed.
    Unhealthy,
    /// The task's node was shut down, lost its power, was removed, or can start no container.
    NodeLost,
    /// Stopped at the request of the managers.
    Stopped,
}

impl Task {
    /// Returns why the task has ended; `None` if it has not.
    pub fn cause(&self) -> Option<Cause> {
        Some(match self.status.state {
            TaskState::Complete => Cause::Finished,
            TaskState::Failed if self.status.unhealthy => Cause::Unhealthy,
            TaskState::Failed | TaskState::Rejected => Cause::Failed,
            // A requested stop is no error.
            TaskState::Shutdown if self.status.error.is_empty() => Cause::Stopped,
            TaskState::Shutdown | TaskState::Orphaned => Cause::NodeLost,
            TaskState::New
            | TaskState::Pending
            | TaskState::Assigned
            | TaskState::Accepted
            | TaskState::Preparing
            | TaskState::Starting
            | TaskState::Running => return None,
        })
    }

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

    /// Returns whether the task's command runs, and has yet to pass its check, or to pass it again.
    pub fn awaits_readiness(&self) -> bool {
        self.is_live() && (self.status.state == TaskState::Starting || self.status.unready)
    }

    /// Returns whether the task should run, runs and is healthy.
    pub fn is_ready(&self) -> bool {
        self.is_live()
            && self.status.state == TaskState::Running
            && !self.status.unhealthy
            && !self.status.unready
            && !self.unconfirmed
    }

    /// Returns why the primary check of a serving task is of no use.
    pub fn primary_check_error(&self) -> Option<&str> {
        (self.primary_check.is_some() && self.is_ready() && !self.status.error.is_empty())
            .then_some(&self.status.error)
    }

    /// Returns whether the task is due to stop, and waits for other members of its database.
    pub fn awaits_members(&self) -> bool {
        self.is_live() && self.node.is_some() && self.stuck.is_some()
    }

    /// Returns whether the task should run and still can.
    pub fn is_live(&self) -> bool {
        self.desired == Desired::Running && !self.status.state.is_final()
    }
}
