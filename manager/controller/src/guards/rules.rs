//! A rule does not shut out the service that it is meant to let in.

use weft_model::{
    spec::{Field, Invalid, rules::RulePeer},
    stack,
};

use super::{Change, Origin, Refusal};

/// Refuses a new accept rule with the name that a service has only inside its stack.
pub(super) fn check(change: &Change<'_>) -> Result<(), Box<Refusal>> {
    let Change { before, after, consent } = change;
    for pair in before.changed_services(after).iter().filter(|_| consent.origin != Origin::History)
    {
        let Some(spec) = pair.new.map(|service| &service.spec) else { continue };
        let Some(stack) = stack::name(&spec.labels) else { continue };
        let had = pair.old.and_then(|old| old.spec.rules.accept.as_deref()).unwrap_or_default();
        for rule in spec.rules.accept.iter().flatten().filter(|rule| !had.contains(rule)) {
            let RulePeer::Name(name) = &rule.peer else { continue };
            let exists = after.service_named(name).is_some()
                || after.externals().any(|external| rule.has_name(&external.name));
            if let Some(meant) = after.service_named(&format!("{stack}_{name}")).filter(|_| !exists)
            {
                let reason = format!("matches nothing: that service is named {}", meant.spec.name);
                let hint = "use that name; a service outside of the stack must exist first";
                let error = Invalid::new(Field::Accept, rule, reason).hint(hint);
                return Err(Refusal::of_service(&spec.name, error.into()));
            }
        }
    }
    Ok(())
}
