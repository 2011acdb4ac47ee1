//! `StackService.Wait`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tokio::{sync::watch, time::Instant};
use tonic::{Extensions, Request, Status};
use weft_manager_converge::{
    Changes, Followed, Line, ORDERED_WITHIN, Source, Target, Tracker, View, Wait, enforcement,
    follow, outage, readiness,
};
use weft_model::{Service, State, Time, stack};
use weft_proto::{
    convert::value,
    v1::{
        self, DeploymentVerdict, WaitDeploymentResponse, policy_service_server::PolicyService,
        problem_service_server::ProblemService, route_service_server::RouteService,
        service_service_server::ServiceService, task_service_server::TaskService,
        watch_service_server::WatchService,
    },
};

use crate::{
    api::Api,
    gate::{ACTOR, rule_of},
    manager::Manager,
    shared::parse_request_id,
};

const ROUTES_AT_ONCE: usize = 16;
/// The versions of a spec begin at 1.
const NO_VERSION: u64 = 0;

pub(super) type Answers = BoxStream<'static, Result<WaitDeploymentResponse, Status>>;

/// Returns the names of the services of a request, and of the others that have got its new contents.
pub(super) fn services<'a>(
    request: &'a v1::DeployStackRequest,
    changes: impl Iterator<Item = &'a v1::StackChange>,
) -> Vec<String> {
    let mut names = Vec::from_iter(request.services.iter().map(|spec| spec.name.clone()));
    for change in changes {
        let is_update = change.kind == "service" && change.action() == v1::StackAction::Update;
        if is_update && !names.contains(&change.name) {
            names.push(change.name.clone());
        }
    }
    names
}

/// Returns the versions that a deployment has given its services. Before the answer, and above all
/// before that to a repeated call, another write may have replaced them.
pub(super) fn spec_versions(
    manager: &Manager,
    request: &v1::DeployStackRequest,
) -> BTreeMap<String, u64> {
    let state = manager.core.store.view();
    let id = parse_request_id(&request.request_id).ok().flatten();
    let written = id.and_then(|id| state.recorded_at(&id));
    let is_replaced = |service: &Service| {
        let releases = state.stack_releases(stack::name(&service.spec.labels).unwrap_or_default());
        let own = releases.iter().rfind(|release| Some(release.time) == written);
        own.iter()
            .flat_map(|release| &release.services)
            .any(|spec| spec.name == service.spec.name && !spec.makes_same_tasks(&service.spec))
    };
    let present = manager.view();
    request
        .services
        .iter()
        .filter_map(|spec| present.service_named(&spec.name))
        .filter(|service| !service.stopped)
        .map(|service| {
            let version = if is_replaced(service) { NO_VERSION } else { service.spec_version };
            (service.id.to_string(), version)
        })
        .collect()
}

/// Returns the IDs of the deployed services that have a route of their stack's release before.
pub(super) fn live_sites(state: &State, request: &v1::DeployStackRequest) -> Vec<String> {
    let is_live = |service: &&Arc<Service>| {
        let releases = state.stack_releases(stack::name(&service.spec.labels).unwrap_or_default());
        let earlier =
            releases.iter().rev().nth(1).into_iter().flat_map(|release| &release.services);
        let routes = BTreeSet::from_iter(service.spec.routes.iter().map(ToString::to_string));
        earlier.flat_map(|spec| &spec.routes).any(|route| routes.contains(&route.to_string()))
    };
    let services = request.services.iter().filter_map(|spec| state.service_named(&spec.name));
    services.filter(is_live).map(|service| service.id.to_string()).collect()
}

pub(super) async fn begin(
    api: &Api,
    request: Request<v1::WaitDeploymentRequest>,
) -> Result<Answers, Status> {
    let source = AsCaller { api: api.clone(), caller: request.extensions().clone() };
    let request = request.into_inner();
    if request == Default::default() {
        return Err(Status::invalid_argument(
            "nothing to wait for; name services, or send the `wait` of a DeployStackResponse",
        ));
    }
    let written = request.since.as_ref().map_or(Time(0), value::time);
    let mut ids = BTreeSet::new();
    let mut targets = Vec::new();
    for name in BTreeSet::from_iter(&request.services) {
        let target = Target::written_at(source.service(name).await?, written).expecting(&request);
        if ids.insert(target.id().to_owned()) && target.scheduled().is_none() {
            targets.push(target);
        }
    }
    let progress = watch::Sender::new(WaitDeploymentResponse::default());
    let shown = progress.subscribe();
    // The stream is polled outside of the call, but must keep its rights.
    let actor = ACTOR.try_with(Clone::clone).ok().flatten();
    let verdict = Box::pin(ACTOR.scope(actor, judge(source, targets, request, progress)));
    let answers = stream::unfold(Some((verdict, shown)), |open| async move {
        let (mut verdict, mut shown) = open?;
        tokio::select! {
            last = &mut verdict => Some((last, None)),
            Ok(()) = shown.changed() => {
                let answer = shown.borrow_and_update().clone();
                Some((Ok(answer), Some((verdict, shown))))
            }
        }
    });
    Ok(answers.boxed())
}

async fn judge(
    source: AsCaller,
    targets: Vec<Target>,
    request: v1::WaitDeploymentRequest,
    progress: watch::Sender<WaitDeploymentResponse>,
) -> Result<WaitDeploymentResponse, Status> {
    let mut show = |view: &View| {
        progress.send_replace(WaitDeploymentResponse {
            verdict: DeploymentVerdict::Waiting.into(),
            progress: view.lines.iter().map(text).collect(),
            ..Default::default()
        });
    };
    let services = follow(&source, targets, &mut show).await?;
    let mut answer = WaitDeploymentResponse::default();
    let mut converged = Vec::new();
    for followed in &services {
        answer.warnings.extend(followed.hazards());
        if let Some(failure) = followed.failure() {
            answer.failures.push(failure);
            continue;
        }
        converged.push(&followed.tracker);
        for warning in followed.warnings(&source).await {
            answer
                .warnings
                .push(format!("service {}: {warning}", followed.tracker.target().name()));
        }
    }
    let enforced = enforcement(&source, Vec::from_iter(request.restricted), Wait::ForNodes).await?;
    for findings in [enforced, outage(&source, &converged).await?] {
        answer.failures.extend(findings.failure);
        answer.warnings.extend(findings.warnings);
    }
    if answer.failures.is_empty() && source.may_check_routes() {
        answer.warnings.extend(unready_routes(&source, &converged).await?);
    }
    let verdict = if !answer.failures.is_empty() {
        DeploymentVerdict::Failed
    } else if services.iter().any(Followed::is_paused) {
        DeploymentVerdict::Paused
    } else {
        DeploymentVerdict::Succeeded
    };
    tracing::debug!(?verdict, services = services.len(), "judged a deployment");
    answer.set_verdict(verdict);
    Ok(answer)
}

/// These are no failures: names are often pointed to the nodes afterwards.
async fn unready_routes(source: &AsCaller, converged: &[&Tracker]) -> Result<Vec<String>, Status> {
    let deadline = Instant::now() + ORDERED_WITHIN;
    let mut checks = Vec::new();
    for spec in converged.iter().flat_map(|tracker| &tracker.service().spec) {
        checks.extend(spec.routes.iter().map(|route| readiness(source, &route.name, deadline)));
    }
    let mut checks = stream::iter(checks).buffered(ROUTES_AT_ONCE);
    let mut warnings = Vec::new();
    while let Some(v1::CheckRouteResponse { url, problem, .. }) = checks.next().await.transpose()? {
        if !problem.is_empty() {
            warnings.push(format!("{url} is not ready: {problem}"));
        }
    }
    Ok(warnings)
}

fn text(Line { name, state, reason, .. }: &Line) -> String {
    if reason.is_empty() {
        format!("{name}: {state}")
    } else {
        format!("{name}: {state} ({reason})")
    }
}

/// The handlers of this manager, which show only what the caller may see.
struct AsCaller {
    api: Api,
    caller: Extensions,
}

impl AsCaller {
    /// Unlike the other calls of a wait, that one needs more than the right to read.
    fn may_check_routes(&self) -> bool {
        rule_of("/weft.v1.RouteService/Check")
            .zip(self.caller.get())
            .is_some_and(|(rule, caller)| rule.admits(caller))
    }

    fn request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(Default::default(), self.caller.clone(), message)
    }
}

#[tonic::async_trait]
impl Source for AsCaller {
    async fn watch(&self, request: v1::WatchRequest) -> Result<Changes, Status> {
        Ok(WatchService::watch(&self.api, self.request(request)).await?.into_inner())
    }

    /// Only the caller can turn to another manager.
    fn is_retryable(&self, _: &Status) -> bool {
        false
    }

    async fn service(&self, id: &str) -> Result<v1::Service, Status> {
        let request = self.request(v1::GetServiceRequest { service: id.to_owned() });
        Ok(ServiceService::get(&self.api, request).await?.into_inner().service.unwrap_or_default())
    }

    async fn check_route(
        &self,
        request: v1::CheckRouteRequest,
    ) -> Result<v1::CheckRouteResponse, Status> {
        Ok(RouteService::check(&self.api, self.request(request)).await?.into_inner())
    }

    async fn tasks(&self) -> Option<Vec<v1::Task>> {
        let request = self.request(v1::ListTasksRequest::default());
        Some(TaskService::list(&self.api, request).await.ok()?.into_inner().tasks)
    }

    async fn problems(&self, probe_services: Vec<String>) -> Result<Vec<v1::Problem>, Status> {
        let request = self.request(v1::ListProblemsRequest { probe_services });
        Ok(ProblemService::list(&self.api, request).await?.into_inner().problems)
    }

    async fn enforcement(
        &self,
        request: v1::EnforcementRequest,
    ) -> Result<v1::EnforcementResponse, Status> {
        Ok(PolicyService::enforcement(&self.api, self.request(request)).await?.into_inner())
    }
}
