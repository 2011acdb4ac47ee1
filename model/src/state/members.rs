//! Services that form one database.

use std::sync::Arc;

use super::{Referent, State};
use crate::{object::Service, stack};

impl State {
    /// Returns the other services that are members of the same database.
    pub fn fellows<'a>(&'a self, service: &'a Service) -> impl Iterator<Item = &'a Arc<Service>> {
        let own = &service.spec;
        let candidates = (!own.member_of.is_empty()).then(|| self.services.of(Referent::Members));
        candidates.into_iter().flatten().filter(move |other| {
            other.id != service.id
                && other.spec.member_of.eq_ignore_ascii_case(&own.member_of)
                && stack::name(&other.spec.labels) == stack::name(&own.labels)
        })
    }

    /// Returns a service and its [fellows](Self::fellows).
    pub fn with_fellows<'a>(&'a self, service: &'a Service) -> impl Iterator<Item = &'a Service> {
        self.fellows(service).map(|fellow| &**fellow).chain([service])
    }
}
