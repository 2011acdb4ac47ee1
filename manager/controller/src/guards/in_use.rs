//! Nothing is removed that a service still needs, or that protects one.

use weft_model::{Rejected, secret::Secret};

use super::{Change, Refusal};

pub(super) fn check(change: &Change<'_>) -> Result<(), Box<Refusal>> {
    let Change { before, after, .. } = change;
    let networks = before.changed_networks(after);
    for network in networks.iter().filter(|pair| pair.new.is_none()).filter_map(|pair| pair.old) {
        if let Some(policy) = network.policies.first() {
            let subject = format!("network {}", network.spec.name);
            let rejected = Rejected::Forbidden {
                what: format!("{subject} cannot be removed"),
                why: format!("its policy {} for {} would end with it", policy.name, policy.to),
                hint: format!("weft policy rm {}", policy.name),
            };
            return Err(Box::new(Refusal { subject, rejected, lacks: None }));
        }
    }
    let secrets = before.changed_secrets(after);
    let mut removed = secrets.iter().filter(|pair| pair.new.is_none()).filter_map(|pair| pair.old);
    removed.try_for_each(|secret| check_secret(change, secret))
}

/// The state refuses the removal of one that a present spec has.
fn check_secret(change: &Change<'_>, secret: &Secret) -> Result<(), Box<Refusal>> {
    let mut services = change.after.services();
    let Some(user) = services.find(|it| it.specs_in_use().any(|spec| secret.is_used_by(spec)))
    else {
        return Ok(());
    };
    let (subject, name) =
        (format!("{} {}", secret.spec.kind.word(), secret.spec.name), &user.spec.name);
    let rejected = Rejected::Forbidden {
        what: format!("{subject} is in use"),
        why: format!(
            "the update of {name} is not complete, and its old tasks and a rollback need it"
        ),
        hint: format!("finish the update, or end it: weft service rollback {name}"),
    };
    Err(Box::new(Refusal { subject, rejected, lacks: None }))
}
