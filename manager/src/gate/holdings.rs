//! What a user's stream was admitted with, to tell when it has lost that.

use std::sync::Arc;

use weft_model::{
    ServiceId, State, stack,
    team::{Grant, Right},
};

use super::{Rule, rules::Users};

pub(super) struct Holdings {
    grant: Option<Arc<Grant>>,
    /// The services that the user could see, with their stacks.
    services: Vec<(ServiceId, String)>,
}

impl Holdings {
    pub(super) fn of(grant: Option<&Arc<Grant>>, state: &State) -> Self {
        let seen = grant.into_iter().flat_map(|grant| {
            state.services().filter_map(|service| {
                let stack = stack::name(&service.spec.labels);
                let stack = stack.filter(|stack| grant.allows(Right::Read, Some(stack)))?;
                Some((service.id, stack.to_owned()))
            })
        });
        Self { services: seen.collect(), grant: grant.cloned() }
    }

    /// Returns why the stream must end. The client may then ask again, with its present rights.
    pub(super) fn loss(
        &self,
        rule: &Rule,
        grant: Option<&Arc<Grant>>,
        state: &State,
    ) -> Option<&'static str> {
        let is_kept = match (rule.users, &self.grant, grant) {
            // Further rights change nothing for a command, but they do for a watch.
            (Users::OnTask(right), Some(former), Some(present)) => {
                former.stacks(right).all(|stack| present.allows(right, Some(stack)))
            }
            (_, former, present) => former.as_ref() == present,
        };
        if !is_kept {
            return Some("the user's grant has changed");
        }
        let has_moved = |(id, stack): &(ServiceId, String)| {
            state.service(*id).is_some_and(|it| stack::name(&it.spec.labels) != Some(stack))
        };
        self.services.iter().any(has_moved).then_some("a service has moved to another stack")
    }
}
