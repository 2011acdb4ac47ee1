//! A restriction stays, unless it is lifted on purpose.

use weft_model::{Rejected, access};

use super::{Change, Origin, Permission, Refusal};

/// Maximum number of openings in a refusal.
const SHOWN: usize = 5;

pub(super) fn check(change: &Change<'_>) -> Result<(), Box<Refusal>> {
    if change.consent.allows(Permission::OpenAccess) {
        return Ok(());
    }
    let is_written = change.consent.origin != Origin::History;
    let mut openings = access::openings(change.before, change.after);
    openings.retain(|opening| !is_written || !opening.is_stated);
    let Some(first) = openings.first() else { return Ok(()) };
    let mut texts = Vec::from_iter(openings.iter().take(SHOWN).map(|it| it.text.clone()));
    texts.extend((openings.len() > SHOWN).then(|| format!("and {} more", openings.len() - SHOWN)));
    let rejected = Rejected::Forbidden {
        what: "this would open access".to_owned(),
        why: texts.join("; "),
        hint: "state the restriction again, or lift it on purpose with weft's flag --open-access"
            .to_owned(),
    };
    Err(Refusal::of_service(&first.service, rejected).lacking(Permission::OpenAccess))
}
