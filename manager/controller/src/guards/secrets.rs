//! A file does not bring back the content of a secret that a command has replaced.

use weft_model::{Rejected, secret::BY_HAND_LABEL};

use super::{Change, Permission, Refusal};

pub(super) fn check(change: &Change<'_>) -> Result<(), Box<Refusal>> {
    if change.consent.allows(Permission::OverwriteSecrets) {
        return Ok(());
    }
    let changed = change.before.changed_secrets(change.after);
    let mut both = changed.iter().filter_map(|pair| pair.both());
    let Some((secret, _)) =
        both.find(|(old, new)| old.data != new.data && old.spec.labels.contains_key(BY_HAND_LABEL))
    else {
        return Ok(());
    };
    let subject = format!("secret {}", secret.spec.name);
    let rejected = Rejected::Forbidden {
        what: format!("this would overwrite {subject}"),
        why: "its content is from weft secret update, and the file has another".to_owned(),
        hint: "put the present content into the file, or add --overwrite-secrets".to_owned(),
    };
    Err(Box::new(Refusal { subject, rejected, lacks: Some(Permission::OverwriteSecrets) }))
}
