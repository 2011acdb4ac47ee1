//! A volume gets no second writer, unless both come from one file or share it by a label.

use weft_model::spec::ServiceSpec;

use super::{Change, Refusal};
use crate::volumes::writers;

pub(super) fn check(change: &Change<'_>) -> Result<(), Box<Refusal>> {
    for pair in change.before.changed_services(change.after) {
        let Some(new) = pair.new.map(|service| &service.spec) else { continue };
        let container = &new.container;
        if container.mounts.is_empty()
            || container.one_off.is_some()
            || pair.old.is_some_and(|old| writes_alike(&old.spec, new))
        {
            continue;
        }
        writers::claim(
            &change.after.without_change(change.before, &pair),
            new,
            &change.consent.origin,
        )
        .map_err(|rejected| Refusal::of_service(&new.name, rejected))?;
    }
    Ok(())
}

/// Returns whether the same program writes the same files on the same nodes.
fn writes_alike(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    old.container.mounts == new.container.mounts
        && old.container.image == new.container.image
        && old.container.entrypoint == new.container.entrypoint
        && old.container.args == new.container.args
        && old.placement == new.placement
        && old.mode == new.mode
}
