//! The one way into the store: it takes only what [`admit`] or [`admit_each`] has returned.
//!
//! Both are pure. They judge a change by the states before and after it, and by what its caller has
//! allowed: with the [guards](weft_manager_controller::guards), and with those that read certificates.

pub(crate) mod certificates;

use std::sync::Arc;

use tonic::Status;
use weft_manager_controller::guards::{self, Refusal};
pub use weft_manager_controller::guards::{Consent, Origin, Permission};
use weft_model::{Command, Named, Proposal, State, Time, team::Note};
use weft_proto::convert::{details::with_reason, reason::Reason, status::refused};

/// The replicated state of a manager.
pub type Store = crate::store::Store<State, Admitted>;

/// A proposal that has passed all guards.
#[derive(Clone, Debug)]
pub struct Admitted(Proposal);

/// Admits commands that are all valid. Also returns the state after them.
pub fn admit(
    before: &State,
    commands: Vec<Command>,
    now: Time,
    consent: &Consent,
) -> Result<(Admitted, State), Box<Refusal>> {
    let proposal = Proposal { request: None, now, commands, note: None };
    let (after, _) = before.attempt(&proposal).map_err(|rejected| Refusal {
        subject: String::new(),
        rejected,
        lacks: None,
    })?;
    judge(before, &after, now, consent)?;
    Ok((Admitted(proposal), after))
}

/// Admits independent commands, some of which the state may reject.
pub fn admit_each(
    before: &State,
    commands: Vec<Command>,
    now: Time,
    consent: &Consent,
) -> Result<Admitted, Box<Refusal>> {
    let proposal = Proposal { request: None, now, commands, note: None };
    if proposal.commands.iter().any(Command::is_judged) {
        let mut after = before.clone();
        after.apply_part(before.revision() + 1, &proposal);
        judge(before, &after, now, consent)?;
    }
    Ok(Admitted(proposal))
}

/// Runs all guards. A plan calls it to fail as the change would.
pub(crate) fn judge(
    before: &State,
    after: &State,
    now: Time,
    consent: &Consent,
) -> Result<(), Box<Refusal>> {
    certificates::check(before, after, now, &consent.origin)?;
    guards::check(before, after, consent)
}

impl Admitted {
    /// An entry that changes nothing.
    pub(crate) fn nothing(now: Time) -> Self {
        Self(Proposal { now, ..Proposal::default() })
    }

    pub fn commands(&self) -> &[Command] {
        &self.0.commands
    }

    /// Adds the request by which a retry is known, and the record for the audit.
    #[must_use]
    pub fn signed(self, request: Option<Named>, note: Option<Arc<Note>>) -> Self {
        Self(Proposal { request, note, ..self.0 })
    }
}

impl From<Admitted> for Proposal {
    fn from(admitted: Admitted) -> Self {
        admitted.0
    }
}

pub fn status_of(refusal: &Refusal) -> Status {
    let status = refused(&refusal.rejected);
    match refusal.lacks {
        Some(Permission::OpenAccess) => with_reason(status, Reason::OpensAccess),
        Some(Permission::OverwriteSecrets) => with_reason(status, Reason::OverwritesSecret),
        Some(Permission::UnpinnedImages) => with_reason(status, Reason::ImageUnavailable),
        Some(Permission::ReplaceCertificates | Permission::ShareVolumes) | None => status,
    }
}
