//! Routes that two services have, while one hands them to the other.

use std::{collections::BTreeMap, sync::Arc};

use super::State;
use crate::{
    command::Applied,
    object::{RouteMove, Service},
    spec::{Route, ServiceSpec, rules::Rule},
};

impl State {
    /// Returns the moves by the names of their routes.
    pub fn route_moves(&self) -> impl Iterator<Item = (&String, &Arc<RouteMove>)> {
        self.route_moves.iter()
    }

    pub fn route_move(&self, route: &Route) -> Option<&RouteMove> {
        if self.route_moves.is_empty() {
            return None;
        }
        self.route_moves.get(&route.to_string()).map(|moving| &**moving)
    }

    /// Returns whether a service only stays until another one has taken over its routes.
    pub fn is_leaving(&self, service: &str) -> bool {
        self.route_moves.values().any(|moving| moving.removes && moving.from == service)
    }

    /// Returns the settings with which a service serves one of its routes, if it does. Those of the
    /// service that gets a route hold from the start, so that a new restriction does not wait.
    pub(crate) fn as_served<'a>(
        &'a self,
        service: &Service,
        route: &'a Route,
    ) -> Option<&'a Route> {
        let Some(moving) = self.route_move(route) else { return Some(route) };
        let next = self.service_named(&moving.to).and_then(|heir| heir.spec.route_like(route));
        (moving.serving() == service.spec.name).then(|| next.unwrap_or(route))
    }

    /// Returns the value for [`RouteMove::access`] of a move that begins.
    pub fn access_of(&self, from: &str) -> BTreeMap<String, Vec<Rule>> {
        let of_service = |service: &Arc<Service>| {
            let rules = service.spec.rules.accept.iter().flatten();
            let own = Vec::from_iter(rules.filter(|rule| rule.names_only(from)).cloned());
            (!own.is_empty()).then(|| (service.spec.name.clone(), own))
        };
        self.services().filter_map(of_service).collect()
    }

    /// Returns the rules by which a service still accepts those that hand their routes over.
    pub(super) fn rules_for_leavers<'a>(
        &'a self,
        spec: &'a ServiceSpec,
    ) -> impl Iterator<Item = &'a Rule> {
        let accepts =
            |name: &str| spec.rules.accept.iter().flatten().any(|rule| rule.has_name(name));
        let moves =
            self.route_moves.values().filter(move |it| accepts(&it.to) && !accepts(&it.from));
        moves.filter_map(|moving| moving.access.get(&spec.name)).flatten()
    }

    /// Returns the routes that a service serves, each with the port of its own tasks.
    pub fn served_routes(&self, service: &Service) -> Vec<Route> {
        let routes = service.spec.routes.iter();
        routes
            .filter_map(|own| {
                Some(Route { port: own.port, ..self.as_served(service, own)?.clone() })
            })
            .collect()
    }

    /// Returns the spec that a service has after all moves; `None` if it is removed then.
    pub fn settled_spec(&self, service: &Service) -> Option<Arc<ServiceSpec>> {
        let mut spec = Arc::clone(&service.spec);
        let leaves = |route: &Route| self.route_move(route).is_some_and(|it| it.from == spec.name);
        let kept = Vec::from_iter(spec.routes.iter().filter(|route| !leaves(route)).cloned());
        if kept.len() < spec.routes.len() {
            Arc::make_mut(&mut spec).routes = kept;
        }
        (!self.is_leaving(&spec.name)).then_some(spec)
    }

    pub(super) fn move_route(&mut self, route: &str, moving: &RouteMove) -> Applied {
        self.route_moves.insert_mut(route.to_owned(), Arc::new(moving.clone()));
        Applied::default()
    }

    /// Ends the moves of the routes that the service with this name no longer has.
    pub(super) fn end_route_moves(&mut self, name: &str) {
        let service = self.service_named(name).cloned();
        let has = |route: &String| {
            service.iter().flat_map(|it| &it.spec.routes).any(|own| own.to_string() == *route)
        };
        let ended = self.route_moves().filter(|(route, it)| it.concerns(name) && !has(route));
        for route in Vec::from_iter(ended.map(|(route, _)| route.clone())) {
            self.route_moves.remove_mut(&route);
        }
    }
}

impl ServiceSpec {
    /// Returns its route with the name of `other`.
    pub fn route_like(&self, other: &Route) -> Option<&Route> {
        self.routes.iter().find(|own| own.host == other.host && own.path == other.path)
    }
}
