//! The return of services to earlier specs: of one on request, of a stack, or after a failure.

use std::sync::Arc;

use weft_model::{
    Command, Rejected, Service, State, access, command::UpdateKind, spec::ServiceSpec,
};

use crate::{guards::Origin, hosts::project, route_moves, volumes::writers};

/// Whether a rollback keeps the present restrictions that the earlier spec lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restrictions {
    Keep,
    Lift,
}

/// Gives an earlier spec what no rollback undoes. Returns a notice for each rule that its program may miss.
pub fn adapt(state: &State, earlier: &mut ServiceSpec, restrictions: Restrictions) -> Vec<String> {
    let mut notices = Vec::new();
    let present = state.service_named(&earlier.name);
    if let Some(present) = present {
        project::carry_over(present, earlier);
        earlier.keep_registry_auth(&present.spec);
    }
    if restrictions == Restrictions::Keep {
        if let Some(latest) = access::latest_spec(state, earlier) {
            notices = access::keep_restrictions(state, earlier, latest);
        }
        present.inspect(|present| state.keep_guarded_routes(present, earlier));
        state.keep_confined(earlier);
    }
    state.confine(earlier);
    writers::note_rivals(state, earlier, &Origin::History);
    notices
}

/// Returns the command that gives a service an [adapted](adapt) spec.
pub fn command(
    state: &State,
    service: &Service,
    mut spec: ServiceSpec,
) -> Result<Command, Rejected> {
    let leaving = route_moves::leaving(state, service).filter(|it| spec.route_like(it).is_none());
    spec.routes.extend(Vec::from_iter(leaving.cloned()));
    spec.routes.sort_by_cached_key(ToString::to_string);
    let vips = state.choose_vips(&spec, &service.vips)?;
    let (expect, kind) = (Some(service.meta.version), UpdateKind::Rollback);
    Ok(Command::UpdateService { id: service.id, expect, spec: Arc::new(spec), vips, kind })
}
