//! The invariants. They are stated on their own terms, without the controllers' functions.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use weft_model::{
    Command, Desired, Node, Service, ServiceId, Task, TaskId, TaskState,
    object::{NodeState, Slot},
    spec::{Availability, FailureAction, UpdateConfig, UpdateOrder},
};

use super::{
    NODES, World,
    hosts::{Phase, describe},
    operator::Release,
};

/// State that the invariants keep between decisions.
#[derive(Default)]
pub(super) struct Rules {
    /// Slots whose serving task was stopped, and that have not served since.
    emptied: BTreeSet<(ServiceId, Slot)>,
    /// Slots that have lost a good task to the bad release with this spec version.
    spoiled: BTreeMap<(ServiceId, u64), BTreeSet<Slot>>,
}

impl World {
    /// Checks a command of the controllers before it is applied.
    pub(super) fn check_decision(&mut self, command: &Command) {
        let emptied = std::mem::take(&mut self.rules.emptied);
        self.rules.emptied =
            emptied.into_iter().filter(|slot| self.is_still_empty(*slot)).collect();
        self.forget_slots_of_excluded_nodes();
        if let Command::SetUpdateStatus { id, status, .. } = command {
            self.event("update", format!("{:.2} {}", id.short(), status.message));
        }
        if let Command::CreateTask { service, slot, like, .. } = command {
            self.check_repair(*service, *slot, *like);
        }
        let Command::Stop { task, desired } = command else { return };
        let Some(task) = self.state.task(*task).filter(|it| it.is_live()).cloned() else { return };
        let Some(service) = self.state.service(task.service).cloned() else { return };
        self.event("stop", format!("{} {desired:?}", describe(&task)));
        if *desired == Desired::Remove && task.node.is_some() {
            // The rest of the service needs a new first batch.
            let own = self.rules.spoiled.iter_mut().filter(|((id, _), _)| *id == service.id);
            own.for_each(|(_, slots)| slots.retain(|slot| *slot != task.slot));
        }
        if !self.is_seen_serving(&task) || self.is_copied(&task) {
            return;
        }
        let checked = match desired {
            Desired::Remove => self.check_removal(&service, &task),
            Desired::Running | Desired::Shutdown => self.check_replacement(&service, &task),
        };
        if let Err(why) = checked {
            self.violated(format!("{} is stopped: {why}", describe(&task)));
        }
    }

    /// A global service has no slot on a node that may not run it. If that slot was the first batch
    /// of a release, the release can no longer fail there, and needs another first batch.
    fn forget_slots_of_excluded_nodes(&mut self) {
        for ((id, _), slots) in &mut self.rules.spoiled {
            let Some(service) = self.state.service(*id) else { continue };
            slots.retain(|slot| {
                let Slot::Node(node) = slot else { return true };
                !self.state.node(*node).is_some_and(|node| excludes(service, node))
            });
        }
    }

    /// Nothing that serves is stopped before its successor can take over, and a bad release gets no
    /// further than its first batch.
    fn check_replacement(&mut self, service: &Service, task: &Arc<Task>) -> Result<(), String> {
        let others: Vec<_> =
            self.live(service.id, task.slot).filter(|it| it.id != task.id).cloned().collect();
        let is_excluded = self.is_excluded(service, task);
        if matches!(task.slot, Slot::Node(_)) && is_excluded {
            return Ok(());
        }
        // A slot that keeps a good task has not been taken over by a bad one beside it.
        let serving = others.iter().filter(|other| self.is_seen_serving(other));
        if let Some(successor) = serving.min_by_key(|it| Release::of(&it.container).is_bad()) {
            if self.hosts.containers.get(&successor.id).is_some_and(|it| it.ended_unseen) {
                return Err("the other task has ended while its node was down".to_owned());
            }
            self.count("overlap");
            return self.check_spread_of_release(service, task, successor);
        }
        if !is_excluded && *task.container == service.spec.container {
            return Err("it has the wanted spec".to_owned());
        }
        let is_away = |other: &Task| {
            other
                .node
                .and_then(|node| self.state.node(node))
                .is_some_and(|node| node.state == NodeState::Down)
        };
        let successor = others.iter().find(|other| !is_away(other)).ok_or("it has no successor")?;
        let is_bound = !task.container.mounts.is_empty();
        if successor.node.is_none() {
            self.count("eviction");
            let has_room = self.state.nodes().any(|node| {
                node.in_touch()
                    && node.spec.availability == Availability::Active
                    && service.spec.placement.constraints.iter().all(|it| it.allows(node))
            });
            let may = is_excluded && !has_room && !is_bound;
            return if may { Ok(()) } else { Err("its successor has no node".to_owned()) };
        }
        if service.spec.update.order == UpdateOrder::StartFirst && !is_bound {
            return Err("its successor does not serve".to_owned());
        }
        let phase = self.hosts.containers.get(&successor.id).map(|container| container.phase);
        if matches!(phase, None | Some(Phase::Pulling)) {
            return Err("the node of its successor does not have the image".to_owned());
        }
        self.count("handover");
        self.rules.emptied.insert((service.id, task.slot));
        let emptied = self.rules.emptied.iter().filter(|(id, _)| *id == service.id).count();
        let config = service.spec.update;
        if emptied > config.parallelism as usize && config.failure_action != FailureAction::Continue
        {
            return Err(format!("{emptied} slots do not serve"));
        }
        self.check_spread_of_release(service, task, successor)
    }

    fn check_spread_of_release(
        &mut self,
        service: &Service,
        task: &Task,
        successor: &Task,
    ) -> Result<(), String> {
        let [old, new] = [task, successor].map(|it| Release::of(&it.container).is_bad());
        if old || !new {
            return Ok(());
        }
        self.count("bad handover");
        let spoiled = self.rules.spoiled.entry((service.id, successor.spec_version)).or_default();
        spoiled.insert(task.slot);
        let allowed = match service.spec.update.order {
            UpdateOrder::StartFirst if task.container.mounts.is_empty() => 0,
            UpdateOrder::StartFirst | UpdateOrder::StopFirst => service.spec.update.parallelism,
        };
        match spoiled.len() > allowed as usize {
            true => Err(format!("a bad release has replaced {} good tasks", spoiled.len())),
            false => Ok(()),
        }
    }

    /// A slot whose good task ends beside the first batch of a bad release gets a good one again.
    fn check_repair(&mut self, id: ServiceId, slot: Slot, like: Option<TaskId>) {
        let Some(service) = self.state.service(id).cloned() else { return };
        let Some(update) = service.release_on_trial() else { return };
        let config = service.spec.update;
        if !Release::of(&service.spec.container).is_bad()
            || config.failure_action == FailureAction::Continue
        {
            return;
        }
        let tasks = || self.state.tasks_of(id).filter(|task| task.desired != Desired::Remove);
        let released = tasks().filter(|task| task.spec_version == service.spec_version);
        let batch = BTreeSet::from_iter(released.map(|task| task.slot));
        let own = || tasks().filter(|task| task.slot == slot);
        let Some(last) = own().max_by_key(|task| task.status.since) else { return };
        let was_interrupted = own().all(|task| task.status.state.is_final())
            && !last.status.error.is_empty()
            && last.status.since >= update.started
            && last
                .ran_since
                .is_some_and(|start| start + UpdateConfig::MONITOR <= last.status.since);
        if !was_interrupted || batch.contains(&slot) || batch.len() < config.parallelism as usize {
            return;
        }
        let ended = describe(last);
        self.count("repair in a trial");
        if like.is_none() {
            self.violated(format!("a bad release follows {ended}, outside of its first batch"));
        }
    }

    /// Tasks that do not serve are removed first, then those of the fullest nodes.
    fn check_removal(&mut self, service: &Service, task: &Task) -> Result<(), String> {
        let replicas = service.spec.mode.replicas().ok_or("a global task is removed")? as usize;
        let mut serving = BTreeMap::new();
        for other in self.state.tasks_of(service.id).filter(|it| self.is_seen_serving(it)) {
            serving.entry(other.slot).or_insert_with(Vec::new).push(other);
        }
        if serving.len() <= replicas {
            return Err(format!("only {} slots serve", serving.len()));
        }
        let is_plain =
            |tasks: &Vec<&Arc<Task>>| matches!(tasks[..], [it] if !self.is_excluded(service, it));
        let is_clear = |it: &Arc<Task>| match it.desired {
            Desired::Remove => it.slot != task.slot,
            Desired::Running | Desired::Shutdown => self.is_seen_serving(it),
        };
        let is_settled = serving.values().all(is_plain)
            && serving.len() == replicas + 1
            && self
                .state
                .tasks_of(service.id)
                .filter(|it| !it.status.state.is_final())
                .all(is_clear);
        let on = |node| serving.values().filter(|tasks| tasks[0].node == node).count();
        let fullest = serving.values().map(|tasks| on(tasks[0].node)).max().unwrap_or(0);
        let own = on(task.node);
        self.count("removal");
        match is_settled && own < fullest {
            true => Err(format!("its node has {own} tasks, and another has {fullest}")),
            false => Ok(()),
        }
    }

    /// A service whose program has not ended by itself is never left without a task in a slot.
    pub(super) fn check_restarts(&mut self) {
        let abandoned = self.state.tasks().find(|task| {
            let slot = || self.state.tasks_of(task.service).filter(|it| it.slot == task.slot);
            matches!(task.slot, Slot::Replica(_))
                && task.desired == Desired::Shutdown
                && !task.status.error.is_empty()
                && slot().all(|it| {
                    it.status.state.is_final()
                        && it.status.since <= task.status.since
                        && it.status.state != TaskState::Complete
                })
        });
        if let Some(task) = abandoned.map(|task| describe(task)) {
            self.violated(format!("{task} has not finished, and is not replaced"));
        }
    }

    /// Returns the services that do not have exactly their tasks.
    pub(super) fn not_converged(&self) -> Vec<String> {
        let differs = |service: &&Arc<Service>| {
            let wanted = service.spec.mode.replicas().unwrap_or(NODES.into()) as usize;
            let live: Vec<_> = self.state.tasks_of(service.id).filter(|it| it.is_live()).collect();
            let is_right = |task: &&Arc<Task>| {
                *task.container == service.spec.container && self.is_seen_serving(task)
            };
            live.len() != wanted
                || !live.iter().all(is_right)
                || service.update_in_progress().is_some()
        };
        let line = |service: &Arc<Service>| {
            let live = self.state.tasks_of(service.id).filter(|task| task.is_live());
            let tasks: Vec<_> = live.map(|it| (describe(it), it.status.state, &it.stuck)).collect();
            format!("{} has not converged: {:?}, {tasks:?}", service.spec.name, service.update)
        };
        let moves = self.state.moves().filter(|it| !it.stage.is_final());
        let moves = moves.map(|it| format!("a move is still {}", it.stage.word()));
        self.state.services().filter(differs).map(line).chain(moves).collect()
    }

    /// Returns whether the managers have reason to believe that the task serves.
    pub(super) fn is_seen_serving(&self, task: &Task) -> bool {
        let node = task.node.and_then(|node| self.state.node(node));
        task.is_ready() && node.is_some_and(|node| node.in_touch())
    }

    fn is_excluded(&self, service: &Service, task: &Task) -> bool {
        task.node.and_then(|node| self.state.node(node)).is_some_and(|node| excludes(service, node))
    }

    fn live(&self, service: ServiceId, slot: Slot) -> impl Iterator<Item = &Arc<Task>> {
        self.state.tasks_of(service).filter(move |task| task.slot == slot && task.is_live())
    }

    /// Returns whether the controllers are still to blame for a slot that does not serve: no task
    /// runs, but there is a node for one.
    fn is_still_empty(&self, (service, slot): (ServiceId, Slot)) -> bool {
        let mut tasks = self.live(service, slot).peekable();
        tasks.peek().is_some()
            && tasks.all(|task| {
                task.status.state < TaskState::Running
                    && task.stuck.is_none()
                    && task.node.is_none_or(|node| !self.hosts.is_out(node))
            })
    }
}

fn excludes(service: &Service, node: &Node) -> bool {
    node.spec.availability == Availability::Drain
        || !service.spec.placement.constraints.iter().all(|constraint| constraint.allows(node))
}
