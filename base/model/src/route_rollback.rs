//! Routes that have moved between services, in the rollback of only one of them.

use std::sync::Arc;

use crate::{
    Command, Service, State,
    command::UpdateKind,
    spec::{Route, ServiceSpec},
    stack,
};

impl State {
    /// Takes from an earlier spec the routes that have moved to a service that `stays` as it is, so that they
    /// do not prevent a rollback. Returns a notice for each.
    pub fn leave_moved_routes(
        &self,
        earlier: &mut ServiceSpec,
        stays: &dyn Fn(&str) -> bool,
    ) -> Vec<String> {
        let mut notices = Vec::new();
        earlier.routes.retain(|route| {
            let target = self.route(&route.to_string()).ok().and_then(|(target, _)| target.service);
            let owner = target.map(|service| &service.spec.name);
            let owner = owner.filter(|name| **name != earlier.name && stays(name));
            notices.extend(owner.map(|name| format!("route {route} stays with {name}")));
            owner.is_none()
        });
        notices
    }

    /// Gives an earlier spec of `service` the restricted routes that its rollback would delete. Their
    /// requests would go to the route above them, which may be of another service.
    pub fn keep_guarded_routes(&self, service: &Service, earlier: &mut ServiceSpec) {
        for route in service.spec.routes.iter().filter(|route| route.is_guarded()) {
            if earlier.route_like(route).is_none()
                && self.former_owner(service, route).is_none()
                && crate::access::has_route_above(self, service, route)
            {
                earlier.routes.push(route.clone());
            }
        }
        earlier.routes.sort_by_cached_key(Route::to_string);
    }

    /// Returns the update that gives a route back to its former service, if the rollback of `service`,
    /// which leads to `after`, has deleted it. The route keeps its restrictions and its certificate.
    pub fn return_route(
        &self,
        service: &Service,
        route: &Route,
        after: &Self,
    ) -> Option<(Command, String)> {
        after.route(&route.to_string()).err()?;
        let (name, port) = self.former_owner(service, route)?;
        let owner = after.service_named(name)?;
        let mut spec = ServiceSpec::clone(&owner.spec);
        spec.routes.push(Route { port, ..route.clone() });
        spec.routes.sort_by_cached_key(Route::to_string);
        let vips = after.choose_vips(&spec, &owner.vips).ok()?;
        let command = Command::UpdateService {
            id: owner.id,
            expect: None,
            spec: Arc::new(spec),
            vips,
            kind: UpdateKind::Supersede,
        };
        Some((command, format!("route {route} returns to {name}")))
    }

    /// Returns the name and port of the service from which a route has come, if that still exists.
    fn former_owner(&self, service: &Service, route: &Route) -> Option<(&str, u16)> {
        let releases = self.stack_releases(stack::name(&service.spec.labels).unwrap_or_default());
        // That service may have been rolled back too, and then has another previous spec.
        let released = match releases {
            [.., before, last]
                if last.services.iter().any(|spec| {
                    spec.name == service.spec.name && spec.route_like(route).is_some()
                }) =>
            {
                &before.services[..]
            }
            _ => &[],
        };
        let previous = self.services().filter_map(|other| other.previous.as_ref());
        let mut specs = previous.chain(released).filter(|spec| spec.name != service.spec.name);
        specs.find_map(|spec| {
            let former =
                spec.route_like(route).filter(|former| former.redirect == route.redirect)?;
            self.service_named(&spec.name).map(|_| (spec.name.as_str(), former.port))
        })
    }
}
