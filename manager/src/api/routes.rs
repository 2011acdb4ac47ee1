//! The route API. A service's spec lists its routes, so most changes are updates of services.

use std::{collections::BTreeMap, time::Duration};

use tonic::{Code, Request, Response, Status};
use weft_manager_controller::{
    ids::IdSource,
    route_moves::{self, Fate},
};
use weft_model::{
    Command, Service, State, Time,
    acme::OrderStep,
    spec::{HTTPS_PORT, Route, RouteTls},
    state::RouteTarget,
};
use weft_proto::{
    convert::{
        level,
        port::short_list,
        route,
        status::{hinted, invalid, refused},
    },
    v1::{self, route_service_server::RouteService},
    well_known::FieldMask,
};

use super::{Answer, Api, plan, route_certificates as certificates, route_traffic, services};
use crate::{
    admit::{Origin, Permission, certificates::served},
    https::visit::Visit,
    resolve,
    shared::named,
};

/// Longest wait of a check for all edges to have the route.
const EDGES_WITHIN: Duration = Duration::from_millis(500);

#[tonic::async_trait]
impl RouteService for Api {
    async fn create(
        &self,
        request: Request<v1::CreateRouteRequest>,
    ) -> Answer<v1::CreateRouteResponse> {
        let request = request.into_inner();
        let manager =
            self.manager()?.allowing(request.replace.then_some(Permission::ReplaceCertificates));
        let spec = request.spec.clone().unwrap_or_default();
        let choice = |state: &State, _: &mut dyn IdSource| {
            Ok((creation(state, &request, &spec)?, (certificates::terms(state), firewalls(state))))
        };
        let (terms, firewalls) =
            manager.decide_all(named(&request)?, choice).await?.unwrap_or_default();
        let state = manager.view();
        let (owner, route) = find(&state, &spec.name)?;
        let mut service = services::changed(&manager, &state, &request.service)?;
        service.notices.extend(terms.filter(|_| route.tls == RouteTls::Acme));
        service.notices.extend(firewalls);
        let route = View::of(&state, manager.core.clock.now()).to_wire(owner, route);
        Ok(Response::new(v1::CreateRouteResponse { route: Some(route), service: Some(service) }))
    }

    async fn logs(&self, request: Request<v1::RouteLogsRequest>) -> Answer<v1::RouteLogsResponse> {
        route_traffic::logs(&self.manager()?, request.into_inner()).await.map(Response::new)
    }

    async fn list(
        &self,
        request: Request<v1::ListRoutesRequest>,
    ) -> Answer<v1::ListRoutesResponse> {
        let manager = self.manager()?;
        let state = manager.current().await?;
        let mut routes = all(&state, manager.core.clock.now());
        let mut notices = Vec::from_iter(routes.first().and_then(|_| unserved(&state)));
        if request.get_ref().stats && !routes.is_empty() {
            notices.extend(route_traffic::add_stats(&manager, &mut routes).await);
        }
        Ok(Response::new(v1::ListRoutesResponse { routes, notices }))
    }

    async fn get(&self, request: Request<v1::GetRouteRequest>) -> Answer<v1::GetRouteResponse> {
        let manager = self.manager()?;
        let state = manager.current().await?;
        let (service, route) = find(&state, &request.get_ref().route)?;
        let route = View::of(&state, manager.core.clock.now()).to_wire(service, route);
        Ok(Response::new(v1::GetRouteResponse { route: Some(route) }))
    }

    async fn remove(
        &self,
        request: Request<v1::RemoveRouteRequest>,
    ) -> Answer<v1::RemoveRouteResponse> {
        let request = request.into_inner();
        let choice = |state: &State, _: &mut dyn IdSource| {
            let (target, route) = find(state, &request.route)?;
            if target.service.is_none() {
                return Ok((vec![Command::RemoveVacantRoute { name: route.to_string() }], ()));
            }
            // Two services have a route that is moving.
            let holders =
                state.publishing_services().filter(|it| it.spec.route_like(route).is_some());
            let commands = holders.map(|holder| update(state, holder, route, None));
            Ok((commands.collect::<Result<_, _>>()?, ()))
        };
        self.manager()?.decide_all(named(&request)?, choice).await?;
        Ok(Response::new(v1::RemoveRouteResponse {}))
    }

    async fn check(
        &self,
        request: Request<v1::CheckRouteRequest>,
    ) -> Answer<v1::CheckRouteResponse> {
        let manager = self.manager()?;
        let state = manager.current().await?;
        let (service, route) = find(&state, &request.get_ref().route)?;
        manager.core.wait_for_edges(EDGES_WITHIN).await;
        let checked = View::of(&state, manager.core.clock.now()).check(service, route).await;
        let (problem, ordering) = match checked {
            Ok(()) => (String::new(), false),
            Err(Unready::Ordering) => ("its certificate is being ordered".to_owned(), true),
            Err(Unready::Problem(mut problem)) => {
                problem.extend(unserved(&state).map(|nodes| format!("; {nodes}")));
                (problem, false)
            }
        };
        Ok(Response::new(v1::CheckRouteResponse { url: route.url(), problem, ordering }))
    }

    async fn retry(
        &self,
        request: Request<v1::RetryRouteRequest>,
    ) -> Answer<v1::RetryRouteResponse> {
        let choice = |state: &State, _: &mut dyn IdSource| {
            let host = find(state, &request.get_ref().route)?.1.host.clone();
            if state.routed_hosts().get(host.as_str()) != Some(&&RouteTls::Acme) {
                let message = format!("no certificate is ordered for {host}");
                return Err(hinted(Code::FailedPrecondition, message, Some("weft route ls")));
            }
            Ok(Command::NoteOrder { host, step: OrderStep::Retry })
        };
        self.manager()?.decide(None, choice).await?;
        Ok(Response::new(v1::RetryRouteResponse {}))
    }
}

/// Returns all routes, ordered by name.
pub fn all(state: &State, now: Time) -> Vec<v1::Route> {
    let (view, mut all) = (View::of(state, now), Vec::from_iter(state.routes()));
    all.sort_by_key(|(_, route)| (&route.host, &route.path));
    all.into_iter().map(|(service, route)| view.to_wire(service, route)).collect()
}

fn find<'a>(state: &'a State, name: &str) -> Result<(RouteTarget<'a>, &'a Route), Status> {
    state.route(name).map_err(|error| refused(&error))
}

fn creation(
    state: &State,
    request: &v1::CreateRouteRequest,
    spec: &v1::RouteSpec,
) -> Result<Vec<Command>, Status> {
    let service = resolve::service(state, &request.service)?;
    let mut spec = spec.clone();
    if let Ok((owner, old)) = state.route(&spec.name) {
        let level = level::of_sender("CreateRouteRequest", request, request.schema_level, &[])
            .map_err(|error| invalid(&error))?;
        level::keep_newer("RouteSpec", &mut spec, || route::spec(old), level);
        if !request.replace {
            let message = format!("route {old} already leads to {}:{}", owner.name, old.port);
            return Err(hinted(Code::AlreadyExists, message, Some("to change it, add --replace")));
        }
    }
    let wanted = route::specs_of(&[spec]).map_err(|error| invalid(&error))?.remove(0);
    let mut commands = route_moves::prepare(state, &service.spec.name, &wanted, &|_| Fate::Kept);
    let mut next = state.clone();
    commands
        .iter()
        .try_for_each(|it| plan::applied(&next, it.clone()).map(|after| next = after))?;
    let mut changes = vec![(service.id, wanted.clone())];
    // The certificate belongs to the host.
    let has_other_secret = |other: &Route| {
        other.host == wanted.host
            && other.path != wanted.path
            && matches!((&other.tls, &wanted.tls), (RouteTls::Secret(old), RouteTls::Secret(new)) if old != new)
    };
    let others =
        state.service_routes().filter(|(_, other)| request.replace && has_other_secret(other));
    changes.extend(
        others.map(|(holder, it)| (holder.id, Route { tls: wanted.tls.clone(), ..it.clone() })),
    );
    for (id, route) in changes {
        let holder = resolve::service(&next, &id.to_string())?;
        // An update without changes would lose the previous spec, or resume a paused update.
        if !holder.spec.routes.contains(&route) {
            let command = update(&next, &holder, &route, Some(&route))?;
            next = plan::applied(&next, command.clone())?;
            commands.push(command);
        }
    }
    Ok(commands)
}

/// Returns the update that takes from a service its route with the name of `named`, and gives it `added`.
fn update(
    state: &State,
    service: &Service,
    named: &Route,
    added: Option<&Route>,
) -> Result<Command, Status> {
    let kept = service.spec.routes.iter().filter(|it| Some(*it) != service.spec.route_like(named));
    let routes = kept.chain(added).map(route::spec).collect();
    let request = v1::UpdateServiceRequest {
        spec: Some(v1::ServiceSpec { routes, ..Default::default() }),
        schema_level: level::LEVEL,
        update_mask: Some(FieldMask { paths: vec!["routes".to_owned()] }),
        ..Default::default()
    };
    services::requested_update(
        state,
        service,
        &request,
        services::Source::Command(&Origin::default()),
    )
}

/// Returns the notice for a cluster's first route about firewalls that Weft does not open. The leader's
/// check would not notice its own.
pub(super) fn firewalls(before: &State) -> Option<String> {
    let edges = before.nodes().filter(|node| node.is_edge()).map(|node| &node.description);
    let closed = edges.filter(|node| !["", "firewalld"].contains(&node.input_firewall.as_str()));
    let names =
        short_list(&closed.map(|it| format!("{} ({})", it.hostname, it.input_firewall)).collect());
    (!names.is_empty() && before.routes().next().is_none())
        .then(|| format!("routes need TCP ports 80 and 443 open in the firewall of {names}"))
}

/// Says which nodes should serve the routes and do not.
fn unserved(state: &State) -> Option<String> {
    let edges = || state.nodes().filter(|node| node.is_edge()).map(|node| &node.description);
    if edges().next().is_none() {
        return Some("no node serves routes; see their label weft.edge".to_owned());
    }
    let port = format!("{HTTPS_PORT}/tcp");
    let failing = edges().filter(|node| node.unavailable_ports.contains(&port));
    let names = short_list(&failing.map(|node| node.hostname.clone()).collect());
    (!names.is_empty())
        .then(|| format!("routes are not served on {names} (weft doctor there shows why)"))
}

enum Unready {
    Ordering,
    Problem(String),
}

impl From<String> for Unready {
    fn from(problem: String) -> Self {
        Self::Problem(problem)
    }
}

struct View<'a> {
    state: &'a State,
    hosts: BTreeMap<&'a str, &'a RouteTls>,
    now: Time,
}

impl<'a> View<'a> {
    fn of(state: &'a State, now: Time) -> Self {
        Self { state, hosts: state.routed_hosts(), now }
    }

    /// Returns the origin of the route's certificate, which another route of its host may decide.
    fn tls(&self, route: &Route) -> Option<&RouteTls> {
        self.hosts.get(route.host.as_str()).copied().filter(|_| route.tls != RouteTls::Off)
    }

    fn to_wire(&self, target: RouteTarget<'_>, route: &Route) -> v1::Route {
        let certificate = |tls| certificates::to_wire(self.state, &route.host, tls, self.now);
        // While a route moves, its settings are those of the next service.
        let own = target.service.and_then(|service| service.spec.route_like(route));
        let port = own.unwrap_or(route).port;
        v1::Route {
            spec: Some(route::spec(&Route { port, ..route.clone() })),
            service: target.name.to_owned(),
            vacant: target.service.is_none(),
            url: route.url(),
            certificate: self.tls(route).map(certificate),
            stats: None,
        }
    }

    async fn check(&self, service: RouteTarget<'_>, route: &Route) -> Result<(), Unready> {
        let leaf = self.tls(route).and_then(|tls| served(self.state, &route.host, tls));
        let leaf = leaf.filter(|leaf| leaf.flaw(self.now).is_none());
        if let Some(missing) = self.to_wire(service, route).certificate.filter(|_| leaf.is_none()) {
            return Err(match (missing.secret.as_str(), missing.problem.as_str()) {
                ("", "") => Unready::Ordering,
                ("", problem) => format!("no certificate: {problem}").into(),
                (_, problem) => problem.to_owned().into(),
            });
        }
        if !self.state.tasks_of(service.id).any(|task| task.is_ready()) {
            return Err(format!("service {} has no running task", service.name).into());
        }
        let visit = Visit::of(self.state, &route.host).await?;
        Ok(visit.route(route, leaf.as_ref().map(|leaf| &leaf.der)).await?)
    }
}
