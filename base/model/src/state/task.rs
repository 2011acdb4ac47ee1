//! Tasks and their attachments.

use std::{sync::Arc, time::Duration};

use super::{Rule, State, not_found};
use crate::{
    command::{Applied, NewAttachment, TaskReport},
    id::{NodeId, ServiceId, TaskId},
    mac,
    object::{Attachment, Drain, Holder, Meta, PendingReason, Slot, Task, TaskStatus},
    rejected::Rejected,
    spec::ServiceSpec,
    task_state::{Desired, TaskState},
    time::Time,
};

const MESSAGE_MAX: usize = 1_000;

impl State {
    pub(super) fn create_task(
        &mut self,
        id: TaskId,
        service: ServiceId,
        slot: Slot,
        attempt: u32,
        start_at: Time,
        takes_over: bool,
    ) -> Result<Applied, Rejected> {
        let service = self.service(service).ok_or_else(|| not_found("service", service))?;
        if self.tasks.contains_key(&id) {
            let name = id.to_string();
            return Err(Rejected::Exists { kind: "task".to_owned(), name: name.clone(), id: name });
        }
        let status = TaskStatus {
            state: TaskState::New,
            since: self.now,
            message: "created".to_owned(),
            error: String::new(),
            exit_code: None,
            pid: 0,
            unhealthy: false,
            unready: false,
            primary_since: None,
        };
        let task = Task {
            id,
            meta: Meta::new(self.now),
            service: service.id,
            service_name: service.spec.name.clone(),
            slot,
            container: Arc::new(service.spec.container.clone()),
            networks: Arc::new(self.task_networks(&service.spec)?),
            ports: Arc::new(service.spec.ports.clone()),
            routes: service.spec.routed_ports(),
            drain: None,
            stops_by: None,
            takes_over,
            held: false,
            prepared: false,
            unconfirmed: false,
            readiness: service.spec.readiness,
            timeout: service.spec.job_timeout,
            primary_check: service.spec.primary_check.clone(),
            keeps_files: service.spec.keeps_files(),
            inherits: None,
            force_update: match self.follows(Rule::TaskHasForceUpdate) {
                true => service.spec.force_update,
                false => 0,
            },
            spec_version: service.spec_version,
            node: None,
            desired: Desired::Running,
            status,
            attachments: Vec::new(),
            start_at,
            attempt,
            reservations: service.spec.reservations,
            ran_since: None,
            stuck: None,
            released: true,
            last_rules: None,
        };
        self.tasks.insert_mut(id, Arc::new(task));
        Ok(Applied::of(id))
    }

    /// Applies the options of [`crate::Command::CreateTask`] to a new task.
    pub(super) fn make_successor(
        &mut self,
        id: TaskId,
        held: bool,
        like: Option<TaskId>,
    ) -> Result<Applied, Rejected> {
        let mut task = Task::clone(self.task(id).ok_or_else(|| not_found("task", id))?);
        task.held = held;
        if let Some(like) = like {
            let like = self.task(like).ok_or_else(|| not_found("task", like))?;
            task.container = Arc::clone(&like.container);
            task.networks = Arc::clone(&like.networks);
            task.ports = Arc::clone(&like.ports);
            task.routes = Arc::clone(&like.routes);
            task.reservations = like.reservations;
            if task.primary_check.is_some() && like.primary_check.is_some() {
                task.primary_check.clone_from(&like.primary_check);
            }
            task.force_update = like.force_update;
            task.spec_version = like.spec_version;
        }
        self.tasks.insert_mut(id, Arc::new(task));
        Ok(Applied::of(id))
    }

    /// Returns whether a new task of `spec` would be the same as `task`, apart from its node.
    pub fn has_spec(&self, task: &Task, spec: &ServiceSpec) -> bool {
        task.force_update == spec.force_update && self.has_settings(task, spec)
    }

    /// Like [`Self::has_spec`], but a forced update makes no difference.
    pub fn has_settings(&self, task: &Task, spec: &ServiceSpec) -> bool {
        *task.container == spec.container
            && self.task_networks(spec).is_ok_and(|networks| *task.networks == networks)
            && *task.ports == spec.ports
            && task.reservations == spec.reservations
    }

    pub(super) fn attach(
        &mut self,
        id: TaskId,
        new: &[NewAttachment],
    ) -> Result<Applied, Rejected> {
        let task = self.task(id).ok_or_else(|| not_found("task", id))?.clone();
        if task.status.state != TaskState::New || task.desired != Desired::Running {
            return Err(invalid_transition(&task, "attached"));
        }
        let fits = new.len() == task.networks.len()
            && new.iter().zip(task.networks.iter()).all(|(new, u)| new.network == u.network);
        if !fits {
            return Err(invalid_transition(&task, "attached to other networks than its own"));
        }
        for new in new {
            if self.attachments.contains_key(&new.id) {
                let name = new.id.to_string();
                let kind = "attachment".to_owned();
                return Err(Rejected::Exists { kind, name: name.clone(), id: name });
            }
            self.take_addresses(new.network, &new.addresses)?;
            let attachment = Attachment {
                id: new.id,
                network: new.network,
                holder: Holder::Task(id),
                addresses: new.addresses.clone(),
                mac: mac::derive(&new.addresses),
                node: None,
            };
            self.attachments.insert_mut(new.id, Arc::new(attachment));
        }
        self.change_task(id, |task| {
            task.attachments = new.iter().map(|new| new.id).collect();
            task.stuck = None;
        });
        self.set_task_state(id, TaskState::Pending, "waits for a node");
        Ok(Applied::of(id))
    }

    pub(super) fn assign(&mut self, id: TaskId, node: NodeId) -> Result<Applied, Rejected> {
        let task = self.task(id).ok_or_else(|| not_found("task", id))?.clone();
        self.node(node).ok_or_else(|| not_found("node", node))?;
        if task.status.state != TaskState::Pending || task.desired != Desired::Running {
            return Err(invalid_transition(&task, "assigned"));
        }
        for attachment in &task.attachments {
            if let Some(found) = self.attachment(*attachment) {
                let mut next = Attachment::clone(found);
                next.node = Some(node);
                self.attachments.insert_mut(*attachment, Arc::new(next));
            }
        }
        self.change_task(id, |task| {
            task.node = Some(node);
            task.stuck = None;
            // From now on, only the node can report that the task has been cleaned up.
            task.released = false;
        });
        self.set_task_state(id, TaskState::Assigned, "assigned to a node");
        Ok(Applied::of(id))
    }

    pub(super) fn explain(
        &mut self,
        id: TaskId,
        stuck: Option<&PendingReason>,
    ) -> Result<Applied, Rejected> {
        self.edit_task(id, |task| task.stuck = stuck.cloned())
    }

    pub(super) fn stop(&mut self, id: TaskId, desired: Desired) -> Result<Applied, Rejected> {
        let task = self.task(id).ok_or_else(|| not_found("task", id))?;
        let unborn = task.node.is_none() && !task.status.state.is_final();
        let drain = self.drain_of(task);
        if desired > task.desired {
            self.change_task(id, |task| {
                task.desired = desired;
                task.drain = drain;
                task.stuck = None;
            });
        }
        if unborn {
            self.set_task_state(id, TaskState::Shutdown, "ended before it had a node");
            self.release(id);
        }
        Ok(Applied::of(id))
    }

    /// Returns whether the tasks of a service hand the connections to its VIPs over when they are
    /// replaced.
    pub fn hands_over(&self, service: &crate::Service) -> bool {
        self.follows(Rule::VipsAreHandedOver) && !service.vips.is_empty()
    }

    /// Returns the time for the connections of a service's stopping tasks to end; `None` if they
    /// stop at once.
    pub(crate) fn drain_timeout(&self, service: ServiceId) -> Option<Duration> {
        let service = self.service(service)?;
        service.spec.drains_for(self.hands_over(service))
    }

    /// Returns how a task drains if it is told to stop now.
    fn drain_of(&self, task: &Task) -> Option<Drain> {
        let timeout = self.drain_timeout(task.service).filter(|_| !self.holds_up_move(task))?;
        // Without a successor the wait is an outage, and the clients of a database never hang up.
        let service = self.service(task.service)?;
        let goes_on = !service.stopped && service.spec.mode.replicas() != Some(0);
        let has_successor =
            goes_on && self.tasks_of(service.id).any(|it| it.id != task.id && it.is_ready());
        let is_asked = service.spec.drain_timeout.is_some();
        if self.follows(Rule::DrainNeedsSuccessor) && !is_asked && !has_successor {
            return task.drain;
        }
        let serves = task.is_live() && task.status.state == TaskState::Running;
        task.drain.or(serves.then_some(Drain {
            timeout,
            revision: self.revision,
            withdrawn: false,
        }))
    }

    pub(super) fn withdrawn(&mut self, id: TaskId) -> Result<Applied, Rejected> {
        let task = self.task(id).ok_or_else(|| not_found("task", id))?;
        let drain = task.drain.map(|drain| Drain { withdrawn: true, ..drain });
        self.change_task(id, |task| task.drain = drain);
        Ok(Applied::of(id))
    }

    /// Applies a worker's reports about its own tasks. Reports that are outdated or about other
    /// tasks are ignored, because a worker may repeat itself.
    pub(super) fn report(
        &mut self,
        node: NodeId,
        reports: &[TaskReport],
    ) -> Result<Applied, Rejected> {
        self.node(node).ok_or_else(|| not_found("node", node))?;
        for report in reports {
            let own = self.task(report.task).filter(|task| task.node == Some(node));
            let Some(task) = own else { continue };
            // A task whose node was down does not win the connections back by its age.
            let known = task.status.primary_since.filter(|_| !task.unconfirmed);
            let primary_since = report.primary.then(|| known.unwrap_or(self.now));
            if report.state > task.status.state && report.state > TaskState::Assigned {
                let now = self.now;
                self.change_task(report.task, |task| {
                    if report.state == TaskState::Running {
                        task.ran_since = Some(now);
                    }
                    task.unconfirmed = false;
                    task.prepared |= report.prepared;
                    task.status = TaskStatus {
                        state: report.state,
                        since: now,
                        message: report.message.chars().take(MESSAGE_MAX).collect(),
                        error: report.error.chars().take(MESSAGE_MAX).collect(),
                        exit_code: report.exit_code,
                        pid: report.pid,
                        unhealthy: report.unhealthy,
                        unready: report.unready,
                        primary_since,
                    };
                });
            } else if report.is_progress(task) {
                let message = report.message.chars().take(MESSAGE_MAX).collect();
                let now = self.now;
                self.change_task(report.task, |task| {
                    if report.changes_readiness(task) {
                        task.status.unready = report.unready;
                        task.status.error = report.error.chars().take(MESSAGE_MAX).collect();
                        if task.status.state == TaskState::Running {
                            task.status.since = now;
                        }
                    }
                    task.status.message = message;
                    task.status.primary_since = primary_since;
                    if report.changes_check_error(task) {
                        task.status.error = report.error.chars().take(MESSAGE_MAX).collect();
                    }
                    task.status.unhealthy |= report.unhealthy;
                    task.prepared |= report.prepared;
                    task.unconfirmed = false;
                });
            } else if report.unhealthy && !task.status.unhealthy && !task.status.state.is_final() {
                self.change_task(report.task, |task| task.status.unhealthy = true);
            }
            if report.released && report.state.is_final() {
                self.release(report.task);
            }
        }
        Ok(Applied::of(node))
    }

    pub(super) fn forget(&mut self, id: TaskId) -> Result<Applied, Rejected> {
        let task = self.task(id).ok_or_else(|| not_found("task", id))?;
        if !task.status.state.is_final() || !task.released {
            return Err(invalid_transition(task, "deleted"));
        }
        self.tasks.remove_mut(&id);
        Ok(Applied::of(id))
    }

    /// Frees the addresses of a task that has been cleaned up.
    pub(super) fn release(&mut self, id: TaskId) {
        let Some(task) = self.task(id).cloned() else { return };
        for attachment in &task.attachments {
            if let Some(found) = self.attachment(*attachment).cloned() {
                self.attachments.remove_mut(attachment);
                self.release_addresses(found.network, &found.addresses);
            }
        }
        if !task.released || !task.attachments.is_empty() {
            self.change_task(id, |task| {
                task.released = true;
                task.attachments.clear();
            });
        }
    }

    fn set_task_state(&mut self, id: TaskId, state: TaskState, message: &str) {
        let now = self.now;
        self.change_task(id, |task| {
            task.status.state = state;
            task.status.since = now;
            task.status.message = message.to_owned();
        });
    }

    /// Changes a task that must exist.
    pub(super) fn edit_task(
        &mut self,
        id: TaskId,
        change: impl FnOnce(&mut Task),
    ) -> Result<Applied, Rejected> {
        self.task(id).ok_or_else(|| not_found("task", id))?;
        self.change_task(id, change);
        Ok(Applied::of(id))
    }

    pub(super) fn change_task(&mut self, id: TaskId, change: impl FnOnce(&mut Task)) {
        if let Some(found) = self.task(id) {
            let mut task = Task::clone(found);
            change(&mut task);
            task.meta.touch(self.now);
            self.tasks.insert_mut(id, Arc::new(task));
        }
    }
}

impl TaskReport {
    /// Returns whether the report has news although the task's state stays the same. Earlier
    /// releases ignore some of these reports, but cannot be in a cluster that has such tasks.
    pub fn is_progress(&self, task: &Task) -> bool {
        let is_pulling = task.container.by_name && self.message != task.status.message;
        match [self.state, task.status.state] {
            [TaskState::Preparing, TaskState::Preparing] => {
                is_pulling || (self.prepared && !task.prepared)
            }
            _ if self.changes_readiness(task) || self.changes_check_error(task) => true,
            [TaskState::Running, TaskState::Running] => {
                task.unconfirmed || self.primary != task.status.primary_since.is_some()
            }
            _ => false,
        }
    }

    /// See [`Task::primary_check_error`].
    fn changes_check_error(&self, task: &Task) -> bool {
        task.primary_check.is_some()
            && [self.state, task.status.state] == [TaskState::Running; 2]
            && !self.unready
            && self.error != task.status.error
    }

    /// A daemon that has restarted may take a running task for one that still starts.
    fn changes_readiness(&self, task: &Task) -> bool {
        matches!(task.status.state, TaskState::Starting | TaskState::Running)
            && self.unready != task.status.unready
            && (self.unready || self.state == TaskState::Running)
    }
}

pub(super) fn invalid_transition(task: &Task, what: &str) -> Rejected {
    Rejected::Forbidden {
        what: format!("task {} cannot be {what}", task.name()),
        why: format!(
            "its state is {}, and the desired state {:?}",
            task.status.state, task.desired
        ),
        hint: String::new(),
    }
}
