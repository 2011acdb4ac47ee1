//! Routes whose service was removed by a client that cannot name routes.

use std::sync::Arc;

use super::{State, not_found};
use crate::{
    command::Applied,
    id::ServiceId,
    object::VacantRoute,
    rejected::Rejected,
    spec::{Route, ServiceSpec, escape},
    stack,
};

impl State {
    pub fn vacant_routes(&self) -> impl Iterator<Item = &Arc<VacantRoute>> {
        self.vacant_routes.values()
    }

    /// Gives a new service the routes that one of its name has left, as far as it can have them.
    pub fn return_vacant_routes(&self, spec: &mut ServiceSpec) {
        for VacantRoute { route, service_name, stack, .. } in self.vacant_routes().map(|it| &**it) {
            let is_own =
                *service_name == spec.name && stack.as_deref() == stack::name(&spec.labels);
            if is_own && spec.route_like(route).is_none() {
                let mut with_route = spec.clone();
                with_route.routes.push(route.clone());
                with_route.routes.sort_by_cached_key(Route::to_string);
                if with_route.check().is_ok() && self.check_routes(None, &with_route).is_ok() {
                    *spec = with_route;
                }
            }
        }
    }

    pub(super) fn remove_service_keep_routes(
        &mut self,
        id: ServiceId,
    ) -> Result<Applied, Rejected> {
        let spec = Arc::clone(&self.service(id).ok_or_else(|| not_found("service", id))?.spec);
        let applied = self.remove_service(id)?;
        for route in &spec.routes {
            // Another service has a route that was moving.
            if self.route(&route.to_string()).is_err() {
                let vacant = VacantRoute {
                    route: route.clone(),
                    service: id,
                    service_name: spec.name.clone(),
                    stack: stack::name(&spec.labels).map(str::to_owned),
                };
                self.vacant_routes.insert_mut(route.to_string(), Arc::new(vacant));
            }
        }
        Ok(applied)
    }

    pub(super) fn remove_vacant_route(&mut self, name: &str) -> Result<Applied, Rejected> {
        match self.vacant_routes.remove_mut(name) {
            true => Ok(Applied::of(name)),
            false => Err(not_found("route", escape(name, 100))),
        }
    }

    /// Ends the vacancy of the routes that a service has now.
    pub(super) fn fill_routes(&mut self, spec: &ServiceSpec) {
        for route in &spec.routes {
            self.vacant_routes.remove_mut(&route.to_string());
        }
    }
}
