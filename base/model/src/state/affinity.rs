//! The services that constraints refer to.

use std::{collections::BTreeSet, sync::Arc};

use super::{State, indexed::Referent};
use crate::{
    id::ServiceId,
    object::Service,
    spec::{Affinity, Field, Invalid},
    stack,
};

impl State {
    /// Returns the services that have a constraint on a service.
    pub fn services_with_affinity(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.services.of(Referent::Affinity)
    }

    /// Returns the service that a constraint of `of` means by `name`; one of its stack comes first.
    pub fn partner(&self, of: &Service, name: &str) -> Option<&Arc<Service>> {
        let in_stack = stack::name(&of.spec.labels).map(|stack| format!("{stack}_{name}"));
        in_stack.and_then(|name| self.service_named(&name)).or_else(|| self.service_named(name))
    }

    /// Returns the existing services that `of` has this affinity to.
    pub fn partners<'a>(
        &'a self,
        of: &'a Service,
        affinity: Affinity,
    ) -> impl Iterator<Item = &'a Arc<Service>> {
        let named = of.spec.placement.affinities().filter(move |(kind, _)| *kind == affinity);
        named.filter_map(|(_, name)| self.partner(of, name))
    }

    /// Returns the services that must be placed before `service`, directly or through others.
    pub fn placed_before(&self, service: &Service) -> BTreeSet<ServiceId> {
        let (mut found, mut open) = (BTreeSet::new(), vec![service]);
        while let Some(next) = open.pop() {
            let new = self.partners(next, Affinity::Beside).filter(|it| found.insert(it.id));
            open.extend(new.map(|it| &**it));
        }
        found
    }

    /// Refuses constraints of a stored service that no placement can satisfy.
    pub(super) fn check_affinity(&self, id: ServiceId) -> Result<(), Invalid> {
        let Some(service) = self.service(id) else { return Ok(()) };
        let own = &service.spec.name;
        for constraint in &service.spec.placement.constraints {
            let Some((affinity, name)) = constraint.affinity() else { continue };
            let Some(other) = self.partner(service, name) else { continue };
            let name = &other.spec.name;
            let reason = match affinity {
                Affinity::Beside if other.id == id => "a service cannot wait for itself".to_owned(),
                Affinity::Beside if self.placed_before(other).contains(&id) => {
                    format!("makes a cycle: {name} waits for {own}, so neither could start")
                }
                Affinity::Beside if self.partners(other, Affinity::Apart).any(|it| it.id == id) => {
                    format!("{name} must not run beside {own}")
                }
                Affinity::Apart
                    if self.placed_before(service).contains(&other.id)
                        || self.placed_before(other).contains(&id) =>
                {
                    format!("another constraint keeps {own} and {name} together")
                }
                Affinity::Beside | Affinity::Apart => continue,
            };
            return Err(Invalid::new(Field::Constraint, constraint, reason)
                .hint(format!("leave it out, or see: weft service inspect --pretty {name}")));
        }
        Ok(())
    }
}
