//! Writes that depend on the current state: read it, choose, check the result on a copy, write.

use std::{sync::Arc, time::Duration};

use tonic::{Code, Status};
use weft_manager_controller::ids::IdSource;
use weft_model::{Command, Named, Outcome, Proposal, State, Time};
use weft_proto::convert::status::{RETRY, hinted, refused};

use super::actor::{Actor, Choose, choose_within};
use super::{Core, read_failed, write_failed};
use crate::admit::{Admitted, Consent, admit, admit_each, status_of};

/// For whom a decision is made.
#[derive(Clone, Copy)]
pub(crate) struct OnBehalf<'a> {
    pub actor: Option<&'a Actor>,
    pub consent: &'a Consent,
}

impl OnBehalf<'static> {
    pub(crate) const OF_CLUSTER: Self = Self { actor: None, consent: &AUTOMATIC };
}

static AUTOMATIC: Consent = Consent::AUTOMATIC;

/// Maximum number of attempts if another write took what was chosen.
const CHOICES_MAX: usize = 4;
/// Maximum time to wait for other decisions: as long as one write may take.
const TURN_WAIT: Duration = Duration::from_secs(5);

impl Core {
    pub(crate) async fn current(&self) -> Result<Arc<State>, Status> {
        self.store.read_barrier().await.map_err(|error| read_failed(&error))?;
        Ok(self.store.view())
    }

    pub(crate) async fn decide(
        &self,
        behalf: OnBehalf<'_>,
        name: Option<Named>,
        choose: Choose<'_, Command>,
    ) -> Result<(String, Arc<State>), Status> {
        if behalf.actor.is_none_or(|it| it.grant.is_none())
            && let Some(id) = self.decide_in_parallel(behalf, name.clone(), &mut *choose).await?
        {
            return Ok((id, self.store.view()));
        }
        self.decide_exclusively(behalf, name, &mut |state, ids| Ok(vec![choose(state, ids)?])).await
    }

    /// Lets `choose` decide on commands that are applied all or not at all, and on an answer.
    /// Returns no answer for a repeated request.
    pub(crate) async fn decide_all<T: Send>(
        &self,
        behalf: OnBehalf<'_>,
        name: Option<Named>,
        mut choose: impl FnMut(&State, &mut dyn IdSource) -> Result<(Vec<Command>, T), Status> + Send,
    ) -> Result<Option<T>, Status> {
        let mut answer = None;
        let mut transaction = |state: &State, ids: &mut dyn IdSource| {
            let (mut commands, chosen) = choose(state, ids)?;
            answer = Some(chosen);
            if commands.len() > 1 {
                commands.insert(0, Command::Transaction);
            }
            Ok(commands)
        };
        self.decide_exclusively(behalf, name, &mut transaction).await?;
        Ok(answer)
    }

    async fn decide_exclusively(
        &self,
        OnBehalf { actor, consent }: OnBehalf<'_>,
        mut name: Option<Named>,
        choose: Choose<'_, Vec<Command>>,
    ) -> Result<(String, Arc<State>), Status> {
        let _deciding = in_turn(self.deciding.write()).await?;
        let mut last = None;
        if let Some((actor, name)) = actor.zip(name.as_mut()) {
            actor.bind(name);
        }
        for _ in 0..CHOICES_MAX {
            let state = self.current().await?;
            if let Some(outcome) = name.as_ref().and_then(|name| state.repeated(name)) {
                let applied = outcome.into_result().map_err(|error| refused(&error))?;
                return Ok((applied.id, state));
            }
            let now = self.clock.now();
            let mut decide = |state: &State, ids: &mut dyn IdSource| {
                admit(state, choose(state, ids)?, now, consent).map_err(|it| status_of(&it))
            };
            let (admitted, next) =
                self.with_ids(|ids| match actor.and_then(|it| it.grant.as_ref()) {
                    Some(grant) => choose_within(grant, &state, ids, &mut decide),
                    None => decide(&state, ids),
                })?;
            if admitted.commands().is_empty() {
                return Ok((String::new(), state));
            }
            let note = Actor::note(actor, &state, &next, admitted.commands());
            drop(next);
            match self.propose(admitted.signed(name.clone(), note)).await?.into_result() {
                Ok(applied) => return Ok((applied.id, self.store.view())),
                Err(rejected) => last = Some(rejected),
            }
        }
        // The loop ran at least once, so there is a refusal.
        Err(last.as_ref().map_or_else(|| Status::internal("no attempt was made"), refused))
    }

    /// Lets `choose` decide on independent changes, and writes them as one log entry. Returns the
    /// outcome of each, and the state that they were based on.
    pub(crate) async fn decide_each(
        &self,
        OnBehalf { actor, consent }: OnBehalf<'_>,
        name: Option<Named>,
        choose: impl FnOnce(&State) -> Vec<Command>,
    ) -> Result<(Outcome, Arc<State>), Status> {
        let _deciding = in_turn(self.deciding.write()).await?;
        let state = self.current().await?;
        if let Some(outcome) = name.as_ref().and_then(|name| state.repeated(name)) {
            return Ok((outcome, state));
        }
        if actor.is_some_and(|it| it.grant.is_some()) {
            return Err(Status::permission_denied("only an administrator may prune"));
        }
        let commands = choose(&state);
        if commands.is_empty() {
            return Ok((Outcome::default(), state));
        }
        let admitted =
            admit_each(&state, commands, self.clock.now(), consent).map_err(|it| status_of(&it))?;
        let mut next = State::clone(&state);
        next.apply_part(state.revision() + 1, &Proposal::from(admitted.clone()));
        let note = Actor::note(actor, &state, &next, admitted.commands());
        Ok((self.propose(admitted.signed(name, note)).await?, state))
    }

    /// Writes commands that need no decision and have no request ID.
    pub(crate) async fn write(&self, commands: Vec<Command>) -> Result<(), Status> {
        let admitted = self.admit_own(commands, self.clock.now())?;
        self.propose(admitted).await?.into_result().map(drop).map_err(|error| refused(&error))
    }

    /// Admits commands that nobody has asked for.
    pub(crate) fn admit_own(&self, commands: Vec<Command>, now: Time) -> Result<Admitted, Status> {
        admit_each(&self.store.view(), commands, now, &AUTOMATIC).map_err(|it| status_of(&it))
    }

    async fn propose(&self, admitted: Admitted) -> Result<Outcome, Status> {
        Ok(self.store.propose(admitted).await.map_err(|error| write_failed(&error))?.1)
    }
}

/// Waits for a lock, at most [`TURN_WAIT`].
pub(super) async fn in_turn<F: Future>(lock: F) -> Result<F::Output, Status> {
    tokio::time::timeout(TURN_WAIT, lock).await.map_err(|_| {
        let message = format!("timed out after {TURN_WAIT:?} waiting for other changes");
        hinted(Code::Unavailable, message, Some(RETRY))
    })
}
