//! The leader's part in a new fault: checks it against the newest state, and writes it to the log.

use std::sync::Arc;

use tonic::Status;
use weft_model::{Command, Rejected, State, fault::FaultSpec, spec::Field};
use weft_proto::{
    convert::{
        details::with_reason,
        fault,
        reason::Reason,
        status::{invalid, refused},
    },
    v1::{self, AddFaultRequest, AddFaultResponse},
};

use super::{not_found, parties, present, quorum::Links};
use crate::{manager::Manager, shared::named};

pub(super) async fn store(
    manager: &Manager,
    request: AddFaultRequest,
) -> Result<AddFaultResponse, Status> {
    let core = &manager.core;
    let duration = fault::duration_of(request.duration.as_ref()).map_err(|it| invalid(&it))?;
    let wire = request.spec.clone().unwrap_or_default();
    let (id, state) = manager
        .decide(named(&request)?, |state, _| {
            if state.cluster().is_none_or(|cluster| !cluster.spec.allow_faults) {
                let status = refused(&Rejected::faults_not_allowed());
                return Err(with_reason(status, Reason::FaultsNotAllowed));
            }
            let spec = spec_of(state, &wire)?;
            if !request.force {
                Links { state, new: &spec, faults: &present(core, state) }.check_majority()?;
            }
            Ok(Command::AddFault { spec: Arc::new(spec), ends: core.clock.now() + duration })
        })
        .await?;
    let stored = id.parse().ok().and_then(|id| state.fault(id)).ok_or_else(|| not_found(&id))?;
    let links = Links { state: &state, new: &stored.spec, faults: &present(core, &state) };
    let mut warnings = parties::warnings(&state, &stored.spec);
    warnings.extend(links.warning(manager.node()));
    Ok(AddFaultResponse { fault: Some(fault::fault(&state, stored)), warnings })
}

fn spec_of(state: &State, wire: &v1::FaultSpec) -> Result<FaultSpec, Status> {
    let effect = fault::spec_of(wire).map_err(|error| invalid(&error))?;
    let from = parties::resolve(state, Field::FaultSource, &wire.sources)?;
    let to = parties::resolve(state, Field::FaultTarget, &wire.targets)?;
    let spec = FaultSpec { from, to, ..effect };
    spec.check().and_then(|()| parties::check_distinct(&spec)).map_err(|error| invalid(&error))?;
    Ok(spec)
}
