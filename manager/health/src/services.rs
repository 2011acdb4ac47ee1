//! Keeps the problems of all services, and judges again only those that may have changed.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::{Service, ServiceId, State, Task, Time, state::Pair};
use weft_proto::convert;

use crate::{Problem, Severity, Subject, crashes::Crashes, reach, service, timestamp};

#[derive(Default)]
pub struct Services {
    judged: State,
    /// Only the services that have some. Time alone can end a problem, but gives a healthy service none.
    problems: BTreeMap<ServiceId, Vec<Problem>>,
    crashes: BTreeMap<ServiceId, Crashes>,
    rollbacks: BTreeMap<ServiceId, Problem>,
    /// The services that have had a running task. The removal of a node deletes its tasks.
    have_run: BTreeSet<ServiceId>,
}

impl Services {
    /// Remembers the end of a task, which may leave the history before the next review.
    pub fn note_end(&mut self, task: &Task) {
        self.crashes.entry(task.service).or_default().note(task);
    }

    /// Remembers an automatic rollback, whose status the next release may replace at once.
    pub fn note_update(&mut self, state: &State, service: &Service, now: Time) {
        let shown = convert::service::service(state, service);
        let rollback = service::rollback(&shown, timestamp(now)).filter(Problem::needs_action);
        self.rollbacks.extend(rollback.map(|rollback| (service.id, rollback)));
    }

    /// Returns the automatic rollbacks since the last call.
    pub fn take_rollbacks(&mut self) -> Vec<Problem> {
        std::mem::take(&mut self.rollbacks).into_values().collect()
    }

    pub fn review(&mut self, state: &State, now: Time) -> impl Iterator<Item = &Problem> {
        for id in self.changed(state) {
            self.problems.remove(&id);
            let found = state.service(id).map(|service| self.judge(state, service, now));
            self.problems.extend(found.filter(|found| !found.is_empty()).map(|found| (id, found)));
        }
        self.crashes.retain(|id, _| state.service(*id).is_some());
        self.have_run.retain(|id| state.service(*id).is_some());
        self.judged = state.clone();
        self.problems.values().flatten()
    }

    fn changed(&self, state: &State) -> BTreeSet<ServiceId> {
        let mut ids = BTreeSet::from_iter(self.problems.keys().copied());
        if self.judged.revision() == state.revision() {
            return ids;
        }
        let services = self.judged.changed_services(state);
        ids.extend(services.iter().flat_map(Pair::any).map(|service| service.id));
        ids.extend(
            self.judged.changed_tasks(state).iter().flat_map(Pair::any).map(|task| task.service),
        );
        let changed = Vec::from_iter(ids.iter().filter_map(|id| self.judged.service(*id)));
        ids.extend(
            changed.iter().flat_map(|service| state.fellows(service)).map(|fellow| fellow.id),
        );
        if !self.judged.changed_nodes(state).is_empty() {
            ids.extend(state.services().map(|service| service.id));
        } else if !services.is_empty() || !self.judged.has_same_volumes(state) {
            // Another service may now dispute their volumes.
            let mounting =
                state.services().filter(|service| !service.spec.container.mounts.is_empty());
            ids.extend(mounting.map(|service| service.id));
        }
        ids
    }

    fn judge(&mut self, state: &State, service: &Service, now: Time) -> Vec<Problem> {
        let shown = convert::service::service(state, service);
        let tasks =
            Vec::from_iter(state.tasks_of(service.id).map(|task| convert::task::task(state, task)));
        let mut problems = service::judge(&shown, &Vec::from_iter(&tasks), timestamp(now));

        for task in state.tasks_of(service.id).filter(|task| task.status.state.is_final()) {
            self.note_end(task);
        }
        problems.extend(
            self.crashes.get_mut(&service.id).and_then(|crashes| crashes.judge(service, now)),
        );
        if state.tasks_of(service.id).any(|task| task.ran_since.is_some()) {
            self.have_run.insert(service.id);
        }
        if shown.desired_tasks == 0 {
            let has_run = self.have_run.contains(&service.id);
            problems.extend(reach::without_node(state, service, has_run));
        }
        if problems.iter().all(|problem| problem.cause != "replicas") {
            problems.extend(reach::on_silent_nodes(state, service));
        }
        problems.extend(ignored_limit(state, service));
        problems.extend(paused(state, service));
        problems.extend(silent_mount(state, service).or_else(|| faulty_mount(state, service)));
        problems.extend(missing_primary(state, service));

        let subject = Subject::new("hazard", &service.spec.name).of(service.id);
        let extent = shown.hazards.len() as u64;
        problems.extend(shown.hazards.into_iter().map(|hazard| Problem {
            extent,
            ..subject.problem("access", Severity::Warning, hazard.reason, hazard.hint)
        }));
        problems
    }
}

fn missing_primary(state: &State, service: &Service) -> Option<Problem> {
    service.spec.primary_check.as_ref()?;
    let serving = state.tasks_of(service.id).find(|task| convert::seen::serves(state, task))?;
    let primary = state.primary(service);
    let lost = primary.and_then(|task| Some((task, convert::seen::down_node(state, task)?)));
    let has_primary = primary.is_some() && lost.is_none();
    let error = state.tasks_of(service.id).find_map(|task| task.primary_check_error());
    let reason = match (error, lost) {
        (Some(error), _) => error.to_owned(),
        // The container may still serve, as when its manager is locked.
        (None, Some((task, node))) => format!(
            "the primary {} is on {}, which does not answer; no other task passes the primary check",
            task.name(),
            node.description.hostname
        ),
        (None, None) if has_primary => return None,
        (None, None) => "no task passes the primary check".to_owned(),
    };
    let subject = Subject::new("service", &service.spec.name).of(service.id);
    let text = format!("{subject}: {reason}");
    let severity = if has_primary { Severity::Warning } else { Severity::Critical };
    let hint = format!(
        "weft service logs {}; try the check: weft exec {} COMMAND",
        service.spec.name,
        serving.name()
    );
    Some(subject.problem("primary", severity, text, hint))
}

/// A paused task still gets its share of the connections, so it must not be forgotten.
fn paused(state: &State, service: &Service) -> Option<Problem> {
    state.tasks_of(service.id).filter(|task| task.is_live()).find_map(|task| {
        let node = &state.node(task.node?)?.description;
        node.health.paused_tasks.get(&task.id)?;
        let subject = Subject::new("service", &service.spec.name).of(service.id);
        let text = format!("{subject}: {} is paused, and answers nothing", task.name());
        let hint = format!("weft --node {} unpause {}", node.hostname, task.id.short());
        Some(Problem {
            patience: Problem::PLANNED,
            ..subject.problem("paused", Severity::Warning, text, hint)
        })
    })
}

/// Returns the problem of a mount that does not answer. Its task still counts as running.
fn silent_mount(state: &State, service: &Service) -> Option<Problem> {
    state.tasks_of(service.id).filter(|task| task.is_live()).find_map(|task| {
        let node = &state.node(task.node?)?.description;
        let path = node.health.silent_mounts.get(&task.id)?;
        let subject = Subject::new("service", &service.spec.name).of(service.id);
        let text = format!(
            "{subject}: the file system at {path} in {} on {} does not answer",
            task.name(),
            node.hostname
        );
        let hint = format!("check its server; on {}: dmesg", node.hostname);
        Some(subject.problem("mount", Severity::Critical, text, hint))
    })
}

fn faulty_mount(state: &State, service: &Service) -> Option<Problem> {
    state.tasks_of(service.id).filter(|task| task.is_live()).find_map(|task| {
        let node = &state.node(task.node?)?.description;
        let fault = node.health.faulty_mounts.get(&task.id)?;
        let subject = Subject::new("service", &service.spec.name).of(service.id);
        let text = format!("{subject}: in {} on {}, {fault}", task.name(), node.hostname);
        let hint = format!(
            "on {}: dmesg; findmnt; save what the task has written, then: weft service update --force {}",
            node.hostname, service.spec.name
        );
        Some(subject.problem("mount", Severity::Critical, text, hint))
    })
}

fn ignored_limit(state: &State, service: &Service) -> Option<Problem> {
    state.tasks_of(service.id).filter(|task| task.is_live()).find_map(|task| {
        let node = &state.node(task.node?)?.description;
        let controller = node.health.ignored_limit(&task.container)?;
        let subject = Subject::new("service", &service.spec.name).of(service.id);
        let name = &node.hostname;
        let text = format!(
            "{subject}: the {controller} limit is not applied on {name}, \
             which lacks that cgroup controller"
        );
        Some(subject.problem("limits", Severity::Warning, text, format!("on {name}: weft doctor")))
    })
}
