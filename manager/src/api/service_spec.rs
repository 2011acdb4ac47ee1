//! Reads the spec of a service from a request.

use std::collections::BTreeSet;

use tonic::Status;
use weft_manager_controller::{templates, volumes::writers};
use weft_model::{
    State,
    spec::{FailureAction, Field, Invalid, ServiceSpec},
};
use weft_proto::{
    convert::{
        service::{spec_of, still_unsent},
        status::invalid,
    },
    v1,
};

use super::secrets;
use crate::{admit::Origin, resolve};

/// Where a spec comes from.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Command(&'a Origin),
    File(&'a Origin),
}

/// Parses and validates a spec, with its networks looked up by name.
pub(super) fn parse_spec(
    state: &State,
    wire: &v1::ServiceSpec,
    source: Source<'_>,
) -> Result<ServiceSpec, Status> {
    let spec = spec_of(wire, |text| {
        resolve::network(state, text).map(|network| network.id).map_err(SpecError::Name)
    });
    let mut spec = spec.map_err(|wrong| match wrong {
        SpecError::Field(error) => invalid(&error),
        SpecError::Name(status) => status,
    })?;
    spec.container.secrets = secrets::uses(state, wire)?;
    let (Source::Command(origin) | Source::File(origin)) = source;
    writers::note_rivals(state, &mut spec, origin);
    let present = state.service_named(&spec.name).map(|service| &service.spec);
    let pauses = spec.update.failure_action == FailureAction::Pause;
    if let Source::File(_) = source {
        state.keep_confined(&mut spec);
        spec.update.pause_is_stated =
            wire.update.is_some_and(|it| it.failure_action() == v1::FailureAction::Pause);
        spec.unsent.extend(present.iter().flat_map(|present| present.unsent.clone()));
    } else {
        spec.update.pause_is_stated = pauses && present.is_some_and(|it| it.update.pause_is_stated);
    }
    spec.unsent = still_unsent(&spec, &spec.unsent);
    state.leave_out_remarks(&mut spec);
    state.confine(&mut spec);
    refuse_duplicate_networks(state, &spec).map_err(|error| invalid(&error))?;
    check_new_constraints(state, &spec).map_err(|error| invalid(&error))?;
    spec.check().and_then(|()| templates::check(&spec)).map_err(|error| invalid(&error))?;
    crate::dispatcher::check_total(&spec).map_err(|error| invalid(&error))?;
    Ok(spec)
}

/// Checks the constraints that no service has yet. A stored one must not block other changes.
fn check_new_constraints(state: &State, spec: &ServiceSpec) -> Result<(), Invalid> {
    spec.placement.constraints.iter().try_for_each(|constraint| {
        let is_stored =
            || state.services().any(|it| it.spec.placement.constraints.contains(constraint));
        constraint.check().or_else(|error| if is_stored() { Ok(()) } else { Err(error) })
    })
}

/// Refuses duplicate networks by name; the check of the spec itself would name them by ID.
fn refuse_duplicate_networks(state: &State, spec: &ServiceSpec) -> Result<(), Invalid> {
    let mut seen = BTreeSet::new();
    for id in spec.networks.iter().map(|usage| usage.network) {
        if !seen.insert(id) {
            let name =
                state.network(id).map_or_else(|| id.short(), |found| found.spec.name.clone());
            return Err(Invalid::new(Field::Network, name, "is given twice"));
        }
    }
    Ok(())
}

enum SpecError {
    Field(Invalid),
    Name(Status),
}

impl From<Invalid> for SpecError {
    fn from(error: Invalid) -> Self {
        Self::Field(error)
    }
}
