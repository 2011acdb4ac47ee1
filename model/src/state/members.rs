//! Services that form one database.

use std::sync::Arc;

use super::{Referent, State};
use crate::{
    object::{Node, Service},
    spec::Availability,
    stack,
};

impl Node {
    /// Label of a node that `cluster reboot` has drained.
    pub const REBOOT_LABEL: &str = "weft.rebooting";
    /// Value of that label. Clients of 0.4.0 set another one, and wait for the volumes to leave.
    pub const KEEP_DATA: &str = "keep-data";

    /// Returns whether the node is drained for a short absence, so that its volumes stay.
    pub fn is_rebooting(&self) -> bool {
        self.spec.availability == Availability::Drain
            && self
                .spec
                .labels
                .get(Self::REBOOT_LABEL)
                .is_some_and(|value| value == Self::KEEP_DATA)
    }
}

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
