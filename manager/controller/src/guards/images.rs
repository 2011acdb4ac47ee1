//! All tasks of a service run one image, which was read before the service got it.

use weft_model::Rejected;

use super::{Change, Origin, Permission, Refusal};

pub(super) fn check(change: &Change<'_>) -> Result<(), Box<Refusal>> {
    let consent = change.consent;
    if consent.allows(Permission::UnpinnedImages) || consent.origin == Origin::History {
        return Ok(());
    }
    for pair in change.before.changed_services(change.after) {
        let Some(new) = pair.new.map(|service| &service.spec) else { continue };
        let container = &new.container;
        let origin = container.one_off.and_then(|id| change.before.service(id)).or(pair.old);
        let was_unpinned = origin.is_some_and(|service| {
            let mut had = service.specs_in_use().map(|spec| &spec.container);
            had.any(|old| old.image == container.image && old.image_pin.is_none())
        });
        if container.needs_pin() && container.image_pin.is_none() && !was_unpinned {
            let rejected = Rejected::Forbidden {
                what: format!("image {} is not pinned", container.image),
                why: "each node could run another one".to_owned(),
                hint: "if that is meant, add --no-resolve-image".to_owned(),
            };
            return Err(
                Refusal::of_service(&new.name, rejected).lacking(Permission::UnpinnedImages)
            );
        }
    }
    Ok(())
}
