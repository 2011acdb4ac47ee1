//! Services that form one database.

use std::{collections::BTreeSet, sync::Arc};

use super::{Referent, State};
use crate::{
    NodeId, ServiceId,
    object::{Node, NodeState, Service, Task},
    spec::Availability,
    stack,
    task_state::TaskState,
};

impl Node {
    /// Label of a node that `cluster reboot` has drained.
    pub const REBOOT_LABEL: &str = "weft.rebooting";
    /// Value of that label. With any other, the volumes leave.
    pub const KEEP_DATA: &str = "keep-data";

    /// Returns whether the node is drained for a short absence, so that its volumes stay.
    pub fn is_rebooting(&self) -> bool {
        self.spec.availability == Availability::Drain
            && self
                .spec
                .labels
                .get(Self::REBOOT_LABEL)
                .is_some_and(|value| value == Self::KEEP_DATA)
    }
}

impl Service {
    /// Returns whether the slots are members of a database. The tasks that an update has yet to
    /// replace stay members, so that it stops them in turn even if it ends the membership.
    pub fn has_members(&self) -> bool {
        self.specs_in_use().any(|spec| spec.has_members())
    }

    /// Returns the number of members that may be missing after a voluntary stop.
    pub fn missing_allowed(&self) -> usize {
        // The override must also work during a rollback that has settings of its own.
        match [self.update_config().parallelism, self.spec.update.parallelism] {
            [0, _] | [_, 0] => usize::MAX,
            [current, usual] => current.max(usual) as usize,
        }
    }

    /// Returns whether the stop of a task may have to wait for other members.
    pub fn stops_in_turn(&self) -> bool {
        let is_alone = self.database().is_none() && self.spec.mode.replicas() == Some(1);
        self.has_members() && !is_alone && self.missing_allowed() < usize::MAX
    }

    /// Returns the name of the database that the service forms with others.
    pub(super) fn database(&self) -> Option<&str> {
        self.specs_in_use()
            .map(|spec| spec.member_of.as_str())
            .filter(|name| !name.is_empty())
            .last()
    }
}

impl State {
    pub(crate) fn databases_on(&self, node: NodeId) -> BTreeSet<ServiceId> {
        let services = self.tasks_on(node).filter_map(|task| self.service(task.service));
        services.filter(|service| service.stops_in_turn()).map(|service| service.id).collect()
    }

    /// Returns the other services that are members of the same database.
    pub fn fellows<'a>(&'a self, service: &'a Service) -> impl Iterator<Item = &'a Arc<Service>> {
        let own = service.database();
        let candidates = own.map(|_| self.services.of(Referent::Members));
        candidates.into_iter().flatten().filter(move |other| {
            other.id != service.id
                && other
                    .database()
                    .zip(own)
                    .is_some_and(|(name, own)| name.eq_ignore_ascii_case(own))
                && stack::name(&other.spec.labels) == stack::name(&service.spec.labels)
        })
    }

    /// Returns the task that gets the connections of a service with a primary check, which may be one
    /// of a fellow. If several pass, the first keeps them.
    ///
    /// A database does not fail over because a daemon is silent, so the last report of such a node,
    /// or of a paused task, holds until another task passes.
    pub fn primary<'a>(&'a self, service: &'a Service) -> Option<&'a Arc<Task>> {
        let tasks = self.with_fellows(service).flat_map(|part| self.tasks_of(part.id));
        let passing = tasks.filter(|task| {
            let status = &task.status;
            task.primary_check.is_some()
                && status.primary_since.is_some()
                && status.state == TaskState::Running
                && !status.unready
                && !status.unhealthy
        });
        let passing = Vec::from_iter(passing);
        let newest = passing.iter().filter_map(|task| task.status.primary_since).max();
        // The restart of a daemon changes nothing, unless another task begins to pass meanwhile.
        let is_trusted = |node: &Node| {
            let restarts = node.is_stopped() || node.state == NodeState::Unknown;
            node.in_touch() || (restarts && newest <= Some(node.since))
        };
        passing.into_iter().min_by_key(|task| {
            let node = task.node.and_then(|id| self.node(id));
            let is_seen = !task.unconfirmed
                && node.is_some_and(|node| {
                    is_trusted(node) && !node.description.health.paused_tasks.contains(&task.id)
                });
            (!is_seen, !task.is_live(), task.status.primary_since, task.slot, task.id)
        })
    }

    /// Returns whether a task is the primary; `None` if its service has no such check.
    pub fn is_primary(&self, task: &Task) -> Option<bool> {
        let service =
            self.service(task.service).filter(|service| service.spec.primary_check.is_some())?;
        Some(self.primary(service).is_some_and(|primary| primary.id == task.id))
    }

    /// Returns the tasks that become the primary in `next`, or cease to be it.
    pub(super) fn changed_primaries<'a>(&self, next: &'a Self) -> Vec<&'a Arc<Task>> {
        let mut changed = Vec::new();
        for service in next.services.of(Referent::Primary) {
            let before =
                self.service(service.id).and_then(|old| self.primary(old)).map(|task| task.id);
            let after = next.primary(service).map(|task| task.id);
            if before != after {
                changed.extend(before.into_iter().chain(after).filter_map(|id| next.task(id)));
            }
        }
        changed
    }

    /// Gives the tasks a changed check. Those of another program keep the one that fits it.
    pub(super) fn pass_on_primary_check(&mut self, service: &Service) {
        let check = &service.spec.primary_check;
        let concerned = self.tasks_of(service.id).filter(|task| {
            task.is_live()
                && (check.is_none()
                    || task.primary_check.is_none()
                    || *task.container == service.spec.container)
        });
        for id in Vec::from_iter(concerned.map(|task| task.id)) {
            self.change_task(id, |task| {
                if task.primary_check_error().is_some() {
                    task.status.error.clear();
                }
                task.primary_check.clone_from(check);
            });
        }
    }

    /// Returns a service and its [fellows](Self::fellows).
    pub fn with_fellows<'a>(&'a self, service: &'a Service) -> impl Iterator<Item = &'a Service> {
        self.fellows(service).map(|fellow| &**fellow).chain([service])
    }
}
