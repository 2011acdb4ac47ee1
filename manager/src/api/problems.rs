//! `ProblemService`, and the one list of problems that alerts and metrics read too.

use std::collections::BTreeSet;

use tonic::{Request, Response};
use weft_manager_controller::{crowding, release, volumes::forks};
use weft_manager_health::{self as health, Problem, Severity, Subject, node::Standing};
use weft_model::{State, Time, object::VacantRoute, spec::Role, stack};
use weft_proto::{
    convert::port::short_list,
    v1::{self, problem_service_server::ProblemService},
};

use super::{Answer, Api, guards, nodes, routes};
use crate::{dispatcher::stopped::STOPPED, manager::Manager};

/// Size of a typical report of a node.
const REPORT_BYTES: u64 = 4096;
/// A leader that can write has recorded a node's silence long before this.
const UNHEARD: std::time::Duration = std::time::Duration::from_secs(15);
const MINUTE_MILLIS: u64 = 60_000;
const VACANT: &str = "vacant";

#[tonic::async_trait]
impl ProblemService for Api {
    async fn list(
        &self,
        request: Request<v1::ListProblemsRequest>,
    ) -> Answer<v1::ListProblemsResponse> {
        let manager = self.manager()?;
        let visible = manager.current().await?;
        let asked = &request.get_ref().probe_services;
        manager.core.read_requests().await;
        manager
            .core
            .probe_routes(|service, _| {
                visible.service(service.id).is_some() && asked.contains(&service.id.to_string())
            })
            .await;
        let mut problems = all(&manager);
        if manager.grant().is_some() {
            problems.retain(|problem| is_for_user(problem, &visible));
        }
        Ok(Response::new(v1::ListProblemsResponse {
            problems: problems.into_iter().map(Problem::into_wire).collect(),
        }))
    }
}

/// Tells a manager of a fault of its own disk, which keeps the node's report out of the log.
pub fn note_stalled_disk(manager: &Manager, is_stalled: bool) {
    manager.core.health.memory().is_disk_stalled = is_stalled;
}

/// Some problems name the objects of other stacks.
fn is_for_user(problem: &Problem, visible: &State) -> bool {
    let mut services =
        problem.subject.ids.iter().filter_map(|id| visible.service(id.parse().ok()?));
    match problem.subject.kind {
        "node" => {
            !["rules", "mounted-disk"].contains(&problem.cause.as_str())
                && !problem.cause.starts_with("copy-")
        }
        "path" | "cluster" => true,
        "route" if problem.cause == VACANT => visible.route(&problem.subject.name).is_ok(),
        "hazard" => services
            .any(|service| visible.hazards(service).iter().any(|(text, _)| *text == problem.text)),
        _ => services.next().is_some(),
    }
}

/// Returns the problems and notes of the cluster. Only the leader knows those of requests and votes.
pub fn all(manager: &Manager) -> Vec<Problem> {
    let mut memory = manager.core.health.memory();
    let state = manager.core.store.view();
    let now = manager.core.clock.now();
    let mut problems = of_nodes(manager, &state, now);
    if let Some(own) = state.node(manager.node()).filter(|_| memory.is_disk_stalled) {
        let name = &own.description.hostname;
        let text = format!(
            "the disk of manager {name} does not answer, so the states of nodes and tasks are unknown"
        );
        problems.push(Subject::new("cluster", "state").problem(
            "stall",
            Severity::Critical,
            text,
            format!("on {name}: dmesg"),
        ));
    }
    problems.extend(memory.services.review(&state, now).cloned());
    problems.extend(health::paths::judge(&state));
    problems.extend(health::expiry::judge(&state, now));
    let version = (state.revision(), now.0 / MINUTE_MILLIS);
    if memory.slow_for != version {
        memory.slow = of_certificates_and_volumes(&state, now);
        memory.slow_for = version;
    }
    problems.extend_from_slice(&memory.slow);
    for receiver in state.alerts().filter(|receiver| !receiver.progress.error.is_empty()) {
        let subject = Subject::new("alert", &receiver.name);
        let text = format!("{subject} is not delivered: {}", receiver.progress.error);
        problems.push(subject.problem(
            "delivery",
            Severity::Warning,
            text,
            format!("weft alert test {}", receiver.name),
        ));
    }
    if manager.is_leader() {
        problems.extend(memory.request_problems(&state, now));
        mark_twins(&state, &mut problems);
        let recurring = memory.recurrence.review(&problems, now);
        problems.extend(recurring.into_iter().filter(|problem| exists(&state, &problem.subject)));
    }
    problems.sort_by_cached_key(|problem| {
        (problem.subject.kind != "node", problem.subject.name.clone())
    });
    problems
}

/// Tells the problems of a host that was installed again from those of its former node.
fn mark_twins(state: &State, problems: &mut [Problem]) {
    let subjects = problems.iter_mut().map(|problem| &mut problem.subject);
    for subject in subjects.filter(|subject| subject.kind == "node") {
        let node = subject.ids.first().and_then(|id| state.node(id.parse().ok()?));
        let Some(node) = node else { continue };
        let mut earlier = state.nodes().filter(|other| other.number < node.number);
        if earlier.any(|other| other.description.hostname == node.description.hostname) {
            subject.twin = Some(node.id.short());
        }
    }
}

fn exists(state: &State, subject: &Subject) -> bool {
    subject.ids.iter().all(|id| {
        id.parse().is_ok_and(|id| state.node(id).is_some())
            || id.parse().is_ok_and(|id| state.service(id).is_some())
    })
}

fn of_nodes(manager: &Manager, state: &State, now: Time) -> Vec<Problem> {
    let status = manager.store().status();
    let heard = manager.core.sessions.heard();
    let mut problems = Vec::new();
    for node in state.nodes() {
        let as_manager =
            (node.spec.role == Role::Manager).then(|| nodes::as_manager(node, &status));
        let standing = Standing {
            lacks_vote: as_manager
                .is_some_and(|own| !own.voter || own.reachability() != v1::Reachability::Reachable),
            is_unheard: manager.is_leader()
                && heard.get(&node.id).is_some_and(|at| at.elapsed() > UNHEARD),
            has_announced_stop: node.message == STOPPED,
            refusal: manager.refusal(node.id),
            is_store_full: status.short_of_room.contains(&node.number),
            unenforced: guards::unenforced(manager, state, node),
        };
        problems.extend(health::node::judge(node, &standing, now));
    }
    if !status.short_of_room.is_empty() && !manager.store().fits_reserve(REPORT_BYTES) {
        let text = "the managers have no disk space to record changes, so the states of nodes and tasks are unknown";
        problems.push(Subject::new("cluster", "state").problem(
            "disk-space",
            Severity::Critical,
            text.to_owned(),
            "on each manager: weft system df; weft rm -f CONTAINER".to_owned(),
        ));
    }
    problems
}

fn of_certificates_and_volumes(state: &State, now: Time) -> Vec<Problem> {
    let of_routes = routes::all(state, now).into_iter().filter_map(|route| {
        let problem = health::certificate::judge(&route, health::timestamp(now))?;
        Some(Problem {
            subject: problem.subject.of(state.service_named(&route.service)?.id),
            ..problem
        })
    });
    let of_volumes = forks::all(state).into_iter().filter_map(|fork| {
        let subject =
            Subject::new("node", &state.node(fork.node)?.description.hostname).of(fork.node);
        Some(subject.problem(
            &format!("copy-{}", fork.volume),
            Severity::Warning,
            fork.text,
            fork.hint,
        ))
    });
    let of_members = state.services().filter_map(|service| {
        let found = crowding::problem(state, service)?;
        let subject = Subject::new("service", &service.spec.name).of(service.id);
        let problem = subject.problem(
            "spread",
            Severity::Warning,
            format!("{subject}: {}", found.reason),
            found.hint,
        );
        Some(Problem { patience: Problem::PLANNED, ..problem })
    });
    of_routes
        .chain(of_volumes)
        .chain(of_members)
        .chain(of_releases(state))
        .chain(state.vacant_routes().map(|vacant| of_vacant_route(vacant)))
        .collect()
}

fn of_vacant_route(VacantRoute { route, service_name, .. }: &VacantRoute) -> Problem {
    let text = format!("{} has no service: {service_name} was removed", route.url());
    let hint = format!(
        "weft route create --replace {route} SERVICE:{}, or: weft route rm {route}",
        route.port
    );
    Subject::new("route", &route.to_string()).problem(VACANT, Severity::Critical, text, hint)
}

fn of_releases(state: &State) -> Vec<Problem> {
    let stacks =
        BTreeSet::from_iter(state.services().filter_map(|it| stack::name(&it.spec.labels)));
    let problem = |stack: &str| {
        let half = release::half_applied(state, stack)?;
        let [failed, applied] = [&half.failed, &half.applied]
            .map(|all| short_list(&all.iter().map(|service| service.spec.name.clone()).collect()));
        let text = format!(
            "stack {stack}: release {} is half applied: it has failed in {failed}, and runs in {applied}",
            half.number
        );
        let hint = format!("deploy a release that works, or: weft stack rollback {stack}");
        let subject = Subject::new("stack", stack).of(half.applied[0].id);
        Some(subject.problem("half-applied", Severity::Warning, text, hint))
    };
    stacks.into_iter().filter_map(problem).collect()
}
