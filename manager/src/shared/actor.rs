//! The person for whom a handler works.

use std::{collections::BTreeSet, mem::discriminant, sync::Arc};

use tonic::{Code, Status};
use weft_manager_controller::ids::{IdSource, SeededIds};
use weft_model::{
    Command, Digest, Named, State,
    access::{self, Guard},
    team::{Deed, Grant, Note, Right},
};
use weft_proto::{
    convert::{details, status::hinted},
    v1,
};

use super::named::digest;
use crate::admit::{Admitted, Permission};

#[derive(Clone)]
pub(crate) struct Actor {
    pub name: String,
    /// `None` for an administrator.
    pub grant: Option<Arc<Grant>>,
    /// What the call asks for in its metadata.
    pub permissions: BTreeSet<Permission>,
    /// See [`Note::batch`].
    pub batch: String,
    /// What the last decision of the call has opened and closed. The gate adds it to the answer.
    pub access: Arc<arc_swap::ArcSwapOption<v1::AccessChange>>,
}

impl Actor {
    pub(crate) fn new(name: String, grant: Option<Arc<Grant>>) -> Self {
        Self {
            name,
            grant,
            permissions: BTreeSet::new(),
            batch: String::new(),
            access: Arc::default(),
        }
    }

    /// Describes the commands that lead from one state to the next, for the audit record and the caller.
    pub(crate) fn note(
        actor: Option<&Self>,
        state: &State,
        next: &State,
        commands: &[Command],
    ) -> Option<Arc<Note>> {
        let actor = actor?;
        let opened = access::openings(state, next);
        let mut change = v1::AccessChange::default();
        let mut deeds = state.deeds(commands);
        for opening in opened {
            tracing::info!(actor = actor.name, what = opening.text, "a change opens access");
            if actor
                .grant
                .as_ref()
                .is_none_or(|grant| grant.allows(Right::Read, Some(&opening.stack)))
            {
                change.notices.push(opening.notice());
            }
            deeds.push(Deed {
                action: "access open".to_owned(),
                object: opening.service,
                stack: opening.stack,
                detail: opening.text,
            });
        }
        change.notices.extend(access::doubts(state, next));
        // The limits of users come with new tasks.
        for closed in access::openings(next, state)
            .into_iter()
            .filter(|closed| closed.guard != Guard::Confinement)
        {
            let restricted = change.restricted.get_or_insert_default();
            restricted.routes |= closed.guard.is_at_edge();
            restricted.services.extend((!closed.guard.is_at_edge()).then_some(closed.service));
            restricted.services.dedup();
        }
        actor.access.store((change != v1::AccessChange::default()).then(|| Arc::new(change)));

        let batch = if state.has_latest_level() { actor.batch.clone() } else { String::new() };
        Some(Arc::new(Note { actor: actor.name.clone(), deeds, batch }))
    }

    /// A repeated request gets its result before any check, and so must be the user's own.
    pub(super) fn bind(&self, named: &mut Named) {
        if let Some(Digest(own)) = named.digest.filter(|_| self.grant.is_some()) {
            named.digest = Some(digest(&self.name, &own.to_be_bytes()));
        }
    }
}

/// Chooses twice, with the same IDs: the commands on the whole state, and then the answer and the
/// errors on the user's view, where they cannot name the objects of others.
pub(super) fn choose_within(
    grant: &Arc<Grant>,
    state: &State,
    ids: &mut dyn IdSource,
    decide: Choose<'_, (Admitted, State)>,
) -> Result<(Admitted, State), Status> {
    let seed = ids.bytes();
    let mut on = |state: State| decide(&state, &mut SeededIds::new(seed));
    let (whole, (seen, _)) = (on(state.under(grant)), on(state.seen_by(grant))?);
    let kinds = |admitted: &Admitted| Vec::from_iter(admitted.commands().iter().map(discriminant));
    let subject = match whole {
        Ok((admitted, next)) if kinds(&admitted) == kinds(&seen) => {
            return Ok((admitted, next.without_grant()));
        }
        // The refusals of a grant name only what the user has sent.
        Err(status) if status.code() == Code::PermissionDenied => return Err(status),
        Err(status) => {
            tracing::info!(
                reason = status.message(),
                "refused a user's change because of another stack"
            );
            details::subject_of(&status)
        }
        Ok(_) => None,
    };
    let message =
        "a name, port, route or volume of this change is in use outside of the user's stacks";
    let refusal =
        hinted(Code::PermissionDenied, message, Some("an administrator sees which, with --plan"));
    Err(match subject {
        Some(subject) => details::with_subject(&refusal, subject),
        None => refusal,
    })
}

/// Makes a decision. As a trait object, it spares each of thirty callers a copy of the code that decides.
pub(crate) type Choose<'a, T> =
    &'a mut (dyn FnMut(&State, &mut dyn IdSource) -> Result<T, Status> + Send);
