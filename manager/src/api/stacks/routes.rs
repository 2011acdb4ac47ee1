//! Lets the routes of a deployment or rollback pass between the services of its stack.

use tonic::Status;
use weft_manager_controller::route_moves::{self, Fate};
use weft_model::{
    Service,
    spec::{PublishMode, Route, ServicePort, ServiceSpec},
};

use super::Draft;

/// A service of a change, with what it needs from the others.
pub(super) struct Heir<'a> {
    pub name: &'a str,
    pub routes: Vec<Route>,
    pub published_ports: Vec<u16>,
}

impl Draft {
    /// Begins the moves of the routes that other services have. Comes before all changes of services.
    pub(super) fn move_routes(
        &mut self,
        heirs: &[Heir<'_>],
        fate: &dyn Fn(&Service) -> Fate,
    ) -> Result<(), Status> {
        let needs_room = |service: &Service| {
            service.spec.container.writes_data()
                || !service.spec.container.addresses.is_empty()
                || service.spec.ports.iter().any(|port| port.mode == PublishMode::Host)
        };
        // Such a service is removed at once, because its successor cannot start beside it.
        let fate = |service: &Service| match fate(service) {
            Fate::Removed if needs_room(service) => Fate::Untouched,
            fate => fate,
        };
        for heir in heirs {
            for route in &heir.routes {
                let commands = route_moves::prepare(&self.state, heir.name, route, &fate);
                commands
                    .into_iter()
                    .try_for_each(|command| self.apply_silently(command).map(drop))?;
            }
        }
        // The routes that nobody takes over end with this change, where the guards see it.
        let state = self.state.clone();
        for service in state.publishing_services().filter(|it| state.is_leaving(&it.spec.name)) {
            let ends = |route: &Route| state.route_move(route).is_none();
            let is_taken = |port: &ServicePort| {
                heirs.iter().any(|heir| heir.published_ports.contains(&port.published))
            };
            let mut spec = ServiceSpec::clone(&service.spec);
            spec.routes.retain(|route| !ends(route));
            // The published ports pass at once.
            spec.ports.retain(|port| !is_taken(port));
            if spec != *service.spec {
                self.apply_silently(route_moves::supersede(service, spec))?;
            }
        }
        Ok(())
    }
}
