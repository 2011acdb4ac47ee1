//! Writes to different objects in parallel, so that they share round trips and disk syncs.
//!
//! Such a write needs no read barrier: the leader has applied everything of earlier terms, and the
//! commit itself proves that it still leads. Refusals have no such proof, so they are decided again
//! under the exclusive lock, like conflicts and all other kinds of commands.

use std::collections::BTreeSet;

use tonic::Status;
use weft_manager_controller::ids::IdSource;
use weft_model::{Command, Named, State};

use super::actor::Actor;
use super::{
    Core, OnBehalf,
    claims::{Claim, Resource},
    write_failed,
};
use crate::{
    admit::{Admitted, admit},
    store::ProposeError,
};

impl Core {
    /// Writes the command of `choose` and returns the ID of its object. Returns `None` if nothing
    /// has changed and the write must be decided under the exclusive lock.
    pub(super) async fn decide_in_parallel(
        &self,
        behalf: OnBehalf<'_>,
        name: Option<Named>,
        choose: impl FnOnce(&State, &mut dyn IdSource) -> Result<Command, Status>,
    ) -> Result<Option<String>, Status> {
        let _shared = super::decide::in_turn(self.deciding.read()).await?;
        let Some((proposal, _claim)) = self.claim(behalf, name, choose) else { return Ok(None) };
        match self.store.propose(proposal).await {
            Ok((_, outcome)) => Ok(outcome.into_result().ok().map(|applied| applied.id)),
            // The lease has expired, and a read barrier may renew it.
            Err(ProposeError::NoQuorum) => Ok(None),
            Err(error) => Err(write_failed(&error)),
        }
    }

    fn claim(
        &self,
        OnBehalf { actor, consent }: OnBehalf<'_>,
        request: Option<Named>,
        choose: impl FnOnce(&State, &mut dyn IdSource) -> Result<Command, Status>,
    ) -> Option<(Admitted, Claim<'_>)> {
        // Locked before the state is read: a write is either in the state or still holds its claim.
        let mut claims = self.in_flight.lock();
        let state = self.store.view();
        let is_retry = request.as_ref().is_some_and(|name| state.recorded(&name.id).is_some());
        if is_retry || claims.term != Some(self.store.leadership().borrow().term) {
            return None;
        }
        let command = self.with_ids(|ids| choose(&state, ids)).ok()?;
        let resources =
            resources(&state, &command).filter(|wanted| wanted.is_disjoint(&claims.held))?;
        claims.held.extend(&resources);
        drop(claims);
        let claim = Claim(&self.in_flight, resources);
        let (admitted, next) = admit(&state, vec![command], self.clock.now(), consent).ok()?;
        let note = Actor::note(actor, &state, &next, admitted.commands());
        Some((admitted.signed(request, note), claim))
    }
}

/// Returns what a command changes or allocates, if `State::apply` detects all its other conflicts.
fn resources(state: &State, command: &Command) -> Option<BTreeSet<Resource>> {
    match command {
        // The guards compare the volumes and routes of a service with those of others.
        Command::CreateService { spec, .. } | Command::UpdateService { spec, .. }
            if !spec.container.mounts.is_empty() || !spec.routes.is_empty() =>
        {
            None
        }
        Command::UpdateService { id, .. } | Command::RemoveService { id }
            if state.service(*id).is_some_and(|service| !service.spec.routes.is_empty()) =>
        {
            None
        }
        Command::CreateService { id, vips, .. } | Command::UpdateService { id, vips, .. } => {
            let addresses = vips.values().flatten().copied().map(Resource::Address);
            Some(addresses.chain([Resource::Service(*id)]).collect())
        }
        Command::RemoveService { id, .. } => Some([Resource::Service(*id)].into()),
        Command::UpdateNode { id, .. } => Some([Resource::Node(*id)].into()),
        Command::AddNode { node, .. } => Some([Resource::Node(node.id)].into()),
        _ => None,
    }
}
