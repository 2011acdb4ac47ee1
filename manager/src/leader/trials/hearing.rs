//! Gathers the evidence about one release, and tells the requests of the new tasks from the others.
//!
//! A service without routes is judged by those of its stack, whose requests all count as its own.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::join_all;
use tokio::time::Instant;
use weft_manager_controller::clearance::Clearance;
use weft_manager_health::{
    request::Request,
    trial::{Baseline, Stage, Trial},
};
use weft_model::{Service, ServiceId, State, Task, TaskId, TaskState, stack};

use crate::shared::{
    Core,
    requests::{PROBED_MAX, Reader},
};

/// Time between two probes of tasks that have passed.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);
const PROBED_ROUTES_MAX: usize = 4;
/// Time after which a task that no edge can probe goes without.
const UNPROBED_MAX: Duration = Duration::from_secs(5);
/// Time for which the new tasks get all requests. Beside the old ones, they may have missed a page.
const ALONE: Duration = Duration::from_secs(3);
/// Longest wait for the end of the old tasks, after the start of the last new one.
const OVERLAP_MAX: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct Hearing {
    pub trial: Trial,
    reader: Reader,
    /// When each new task was first seen to serve.
    serving_since: BTreeMap<TaskId, Instant>,
    probed: BTreeSet<TaskId>,
    /// The services of the stack that were down at the start, and so explain no new failure.
    down_before: Option<BTreeSet<ServiceId>>,
    last_probe: Option<Instant>,
    /// Whether a probe has begun after the end of the last old task.
    has_probed_alone: bool,
    /// When visitors were last seen while old tasks served.
    last_shared_visit: Option<Instant>,
}

/// A route by which the release is judged.
struct Front<'a> {
    route: String,
    service: &'a Service,
}

/// Decides whether the `old` tasks can still show how a site answers. `known` holds once they have ended.
fn baseline(
    core: &Core,
    state: &State,
    service: &Service,
    old: &[&Task],
    known: Baseline,
) -> Baseline {
    let secrets = Vec::from_iter(service.spec.container.secret_versions());
    let is_outdated = |task: &&Task| {
        let mut own = task.container.secret_versions();
        own.any(|had| secrets.iter().any(|new| new.id == had.id && *new != had))
            && service.spec.routes.iter().all(|route| core.has_served(route, task.spec_version))
    };
    if service.spec.routes.is_empty() || (known == Baseline::Valid && !old.iter().any(is_outdated))
    {
        return Baseline::Valid;
    }
    let is_changing = |other: &Service| {
        let mut tasks = state.tasks_of(other.id).filter(|task| task.is_live());
        other.id != service.id
            && other.spec.container.writes_data()
            && other.update_in_progress().is_some()
            && tasks.any(|task| task.spec_version != other.spec_version || !task.is_ready())
    };
    match members(state, service).any(is_changing) {
        true => Baseline::InTransit,
        false => Baseline::Outdated,
    }
}

impl Hearing {
    pub async fn look(&mut self, core: &Core, service: &Service) -> Clearance {
        let state = core.store.view();
        let fronts = fronts(&state, service);
        let is_routed = !service.spec.routes.is_empty();
        let (new, old): (Vec<_>, Vec<_>) =
            ready(&state, service).partition(|task| task.spec_version == service.spec_version);
        if fronts.is_empty() {
            return Clearance { tasks: new.iter().map(|task| task.id).collect(), may_finish: true };
        }
        for task in &new {
            self.serving_since.entry(task.id).or_insert_with(Instant::now);
        }
        self.trial.baseline = baseline(core, &state, service, &old, self.trial.baseline);
        let stage = match self.serving_since.is_empty() {
            true => Stage::OnlyOld,
            false if is_routed && !old.is_empty() => Stage::SideBySide,
            false => Stage::OnlyNew,
        };
        // Without old tasks to compare with, the outage of a database would count against the release.
        let down = BTreeSet::from_iter(
            members(&state, service)
                .filter(|member| is_down(&state, member))
                .map(|member| member.id),
        );
        let down_before = self.down_before.get_or_insert_with(|| down.clone());
        let is_excused = stage != Stage::SideBySide && !down.is_subset(down_before);
        let is_first = self.last_probe.is_none();
        let split = |requests: Vec<Request>| -> (Vec<_>, Vec<_>) {
            let counted = requests
                .into_iter()
                .filter(|request| !is_excused || is_first || (100..499).contains(&request.status));
            counted.partition(|request| match is_routed {
                true => request.spec_version == Some(service.spec_version),
                false => stage == Stage::OnlyNew && !is_first,
            })
        };

        let is_alone = !state.tasks_of(service.id).any(|task| {
            task.spec_version != service.spec_version && task.status.state == TaskState::Running
        });
        let is_due = self.last_probe.is_none_or(|last| last.elapsed() >= PROBE_INTERVAL)
            || is_alone && !self.has_probed_alone
            || is_routed
                && new
                    .iter()
                    .any(|task| !self.is_probed(task.id) || self.trial.fails_probe(task.id));
        let probes = if is_due { Some(self.probe(core, &state, &fronts).await) } else { None };

        let routes = Vec::from_iter(fronts.iter().map(|front| front.route.clone()));
        let sample = self.reader.read(core, &routes).await;
        if !old.is_empty() && !sample.requests.is_empty() {
            self.last_shared_visit = Some(Instant::now());
        }
        let (of_new, of_old) = split(sample.requests.into_values().flatten().collect());
        self.trial.observe(
            if is_first && !is_routed { Stage::OnlyOld } else { stage },
            &of_old,
            &of_new,
            core.clock.now(),
        );
        if let Some((of_new, of_old)) = probes.map(split) {
            self.trial.observe_probes(&of_old, &of_new, core.clock.now());
            self.has_probed_alone = is_alone && !new.is_empty();
        }
        self.clearance(core, service, &new)
    }

    async fn probe(&mut self, core: &Core, state: &State, fronts: &[Front<'_>]) -> Vec<Request> {
        let mut calls = Vec::new();
        for Front { route, service } in fronts.iter().take(PROBED_ROUTES_MAX) {
            let (mut tasks, old): (Vec<_>, Vec<_>) =
                ready(state, service).partition(|task| task.spec_version == service.spec_version);
            tasks.sort_by_key(|task| {
                (!self.trial.fails_probe(task.id), self.probed.contains(&task.id))
            });
            tasks.truncate(PROBED_MAX);
            tasks.extend(old.into_iter().take(2));
            calls.push(async move {
                let probes = core.probe(route, &tasks).await;
                if let Some(site) = core.health.memory().sites.get_mut(route) {
                    probes.iter().for_each(|probe| site.learn(probe));
                }
                probes
            });
        }
        let probes = join_all(calls).await.concat();
        self.probed.extend(probes.iter().filter_map(|probe| probe.task));
        self.last_probe = Some(Instant::now());
        probes
    }

    fn is_probed(&self, task: TaskId) -> bool {
        self.probed.contains(&task)
            || self.serving_since.get(&task).is_some_and(|since| since.elapsed() > UNPROBED_MAX)
    }

    fn clearance(&self, core: &Core, service: &Service, new: &[&Task]) -> Clearance {
        if self.trial.is_in_doubt(limit(service), core.clock.now()) {
            return Clearance::default();
        }
        let is_routed = !service.spec.routes.is_empty();
        let is_canary = service.update.as_ref().is_some_and(|update| update.pause_after > 0);
        let has_waited = self.serving_since.values().all(|since| since.elapsed() > OVERLAP_MAX);
        // A proxy in front of the service may keep to the old tasks for as long as they run.
        let has_served_alone = (is_routed || self.has_probed_alone)
            && self.last_shared_visit.is_none_or(|last| last.elapsed() > ALONE);
        Clearance {
            tasks: new
                .iter()
                .map(|task| task.id)
                .filter(|task| !is_routed || self.is_probed(*task))
                .collect(),
            may_finish: has_served_alone || is_canary || has_waited,
        }
    }
}

pub(super) fn limit(service: &Service) -> f64 {
    service.spec.max_errors_ppm.map_or(1.0, weft_proto::convert::service::ratio)
}

fn ready<'a>(state: &'a State, service: &Service) -> impl Iterator<Item = &'a Task> {
    state.tasks_of(service.id).map(|task| &**task).filter(|task| task.is_ready())
}

fn members<'a>(state: &'a State, service: &'a Service) -> impl Iterator<Item = &'a Service> {
    stack::name(&service.spec.labels)
        .into_iter()
        .flat_map(|name| state.stack_services(name))
        .map(|member| &**member)
}

fn is_down(state: &State, service: &Service) -> bool {
    !service.spec.mode.is_job()
        && state.tasks_of(service.id).any(|task| task.is_live())
        && ready(state, service).next().is_none()
}

fn fronts<'a>(state: &'a State, service: &'a Service) -> Vec<Front<'a>> {
    let services = if service.spec.routes.is_empty() {
        members(state, service).collect()
    } else {
        vec![service]
    };
    let of_service = |service: &'a Service| {
        let routes = service.spec.routes.iter().filter(|route| route.redirect.is_empty());
        routes.map(move |route| Front { route: route.to_string(), service })
    };
    services.into_iter().flat_map(of_service).collect()
}
