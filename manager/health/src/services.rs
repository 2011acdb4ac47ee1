//! Keeps the problems of all services, and judges again only those that may have changed.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::{Service, ServiceId, State, Task, Time, state::Pair};
use weft_proto::convert;

use crate::{Problem, Severity, Subject, crashes::Crashes, service, timestamp};

#[derive(Default)]
pub struct Services {
    judged: State,
    /// Only the services that have some. Time alone can end a problem, but gives a healthy service none.
    problems: BTreeMap<ServiceId, Vec<Problem>>,
    crashes: BTreeMap<ServiceId, Crashes>,
}

impl Services {
    /// Remembers the end of a task, which may leave the history before the next review.
    pub fn note_end(&mut self, task: &Task) {
        self.crashes.entry(task.service).or_default().note(task);
    }

    pub fn review(&mut self, state: &State, now: Time) -> impl Iterator<Item = &Problem> {
        for id in self.changed(state) {
            let earlier = self.problems.remove(&id).unwrap_or_default();
            let found = state.service(id).map(|service| self.judge(state, service, earlier, now));
            self.problems.extend(found.filter(|found| !found.is_empty()).map(|found| (id, found)));
        }
        self.crashes.retain(|id, _| state.service(*id).is_some());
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

    fn judge(
        &mut self,
        state: &State,
        service: &Service,
        earlier: Vec<Problem>,
        now: Time,
    ) -> Vec<Problem> {
        let shown = convert::service::service(state, service);
        let tasks =
            Vec::from_iter(state.tasks_of(service.id).map(|task| convert::task::task(state, task)));
        let mut problems = service::judge(&shown, &Vec::from_iter(&tasks), timestamp(now));

        // That a job runs again does not show that it succeeds.
        let is_rerun =
            service.spec.mode.is_job() && state.tasks_of(service.id).any(|task| task.is_live());
        if is_rerun && problems.iter().all(|problem| problem.cause != "failures") {
            problems.extend(earlier.into_iter().filter(|problem| problem.cause == "failures"));
        }
        for task in state.tasks_of(service.id).filter(|task| task.status.state.is_final()) {
            self.note_end(task);
        }
        problems.extend(
            self.crashes.get_mut(&service.id).and_then(|crashes| crashes.judge(service, now)),
        );
        problems.extend(ignored_limit(state, service));

        let subject = Subject::new("hazard", &service.spec.name).of(service.id);
        let extent = shown.hazards.len() as u64;
        problems.extend(shown.hazards.into_iter().map(|hazard| Problem {
            extent,
            ..subject.problem("access", Severity::Warning, hazard.reason, hazard.hint)
        }));
        problems
    }
}

fn ignored_limit(state: &State, service: &Service) -> Option<Problem> {
    state.tasks_of(service.id).filter(|task| task.is_live()).find_map(|task| {
        let node = &state.node(task.node?)?.description;
        let controller = node.health.ignored_limit(&task.container)?;
        let subject = Subject::new("service", &service.spec.name).of(service.id);
        let text = format!("{subject}: the {controller} limit is not applied on {}, which lacks that cgroup controller", node.hostname);
        Some(subject.problem("limits", Severity::Warning, text, format!("on {}: weft doctor", node.hostname)))
    })
}
