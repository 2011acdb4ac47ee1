//! No service is promised logs at a place where they would never arrive.

use weft_model::spec::{Field, Invalid};

use super::{Change, Origin, Refusal};

pub(super) fn check(change: &Change<'_>) -> Result<(), Box<Refusal>> {
    let Change { before, after, consent } = change;
    for pair in before.changed_services(after).iter().filter(|_| consent.origin != Origin::History)
    {
        let Some(spec) = pair.new.map(|service| &service.spec) else { continue };
        let driver = &spec.unused_log.driver;
        let origin = spec.container.one_off.and_then(|id| before.service(id)).or(pair.old);
        if !driver.is_empty() && origin.is_none_or(|old| old.spec.unused_log.driver != *driver) {
            let error =
                Invalid::new(Field::LogDriver, driver, "Weft lacks it, and would send no logs")
                    .hint("leave it out, or use journald and forward the journal");
            return Err(Refusal::of_service(&spec.name, error.into()));
        }
    }
    Ok(())
}
