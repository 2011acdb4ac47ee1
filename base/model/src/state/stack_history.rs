//! The changes of stacks that no deployment has made, and the histories of removed stacks.

use std::{collections::BTreeSet, sync::Arc};

use super::{Rule, State};
use crate::{
    command::Command,
    object::{Service, StackRelease, UpdateState},
    secret::SecretKind,
    spec::ServiceSpec,
    stack,
};

/// Number of removed stacks whose histories are kept.
const REMOVED_KEPT: usize = 50;

/// No rollback of a stack undoes a restart, or returns to an earlier content of a secret.
fn unrotated(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = ServiceSpec { force_update: 0, ..spec.clone() };
    let secrets = spec.container.secrets.iter_mut().filter(|it| it.kind == SecretKind::Secret);
    secrets.for_each(|usage| usage.version = None);
    spec
}

impl State {
    /// Returns all releases of a stack, the oldest first.
    pub fn stack_history(&self, stack: &str) -> Vec<&StackRelease> {
        let changes = self.stack_changes.get(stack).into_iter().flat_map(|all| all.iter());
        let mut all = Vec::from_iter(self.stack_releases(stack).iter().chain(changes));
        all.sort_by_key(|release| release.number);
        all
    }

    /// Returns the newest release that has changed more than numbers, rules, routes or secrets by a single
    /// command, and the releases after it.
    pub fn current_releases(&self, stack: &str) -> Vec<&StackRelease> {
        let mut all = self.stack_history(stack);
        all.drain(..all.iter().rposition(|release| !release.adjusts).unwrap_or(0));
        all
    }

    /// Makes a release of each stack that the commands of an entry have changed without recording one.
    pub(super) fn record_changes(&mut self, before: &Self, commands: &[Command]) {
        if !self.follows(Rule::EachChangeIsReleased) {
            return;
        }
        let changed = before.changed_services(self);
        let services = changed.iter().flat_map(|pair| pair.any());
        let mut stacks = BTreeSet::from_iter(
            services.filter_map(|service| stack::name(&service.spec.labels).map(str::to_owned)),
        );
        for command in commands {
            if let Command::RecordRelease { stack, .. } = command {
                stacks.remove(stack);
            }
        }
        stacks.iter().for_each(|stack| self.record_change(before, stack));
        self.forget_oldest_removed();
    }

    fn record_change(&mut self, before: &Self, stack: &str) {
        let old = before.settled_specs(stack);
        let new = self.settled_specs(stack);
        let pairs = || old.iter().zip(&new);
        let has_same_services =
            old.len() == new.len() && pairs().all(|(old, new)| old.name == new.name);
        if has_same_services
            && pairs().all(|(old, new)| old == new || old.differs_only_in_deployed(new))
        {
            return;
        }
        let adjusts = has_same_services
            && pairs().all(|(old, new)| unrotated(old).makes_same_tasks(&unrotated(new)));
        if self.stack_history(stack).is_empty() && !old.is_empty() {
            // The stack is older than its history, and this change can be rolled back too.
            let first = StackRelease {
                actor: String::new(),
                batch: String::new(),
                ..before.next_release(stack)
            };
            self.push_change(stack, first);
        }
        if !adjusts && before.has_halted_update(stack) {
            self.mark_current(stack, true);
        }
        let is_automatic = self.note().is_none();
        let begun = self.take_batch(stack);
        let mut release = StackRelease { adjusts, is_automatic, ..self.next_release(stack) };
        if let Some(begun) = begun {
            release.time = begun.time;
            release.adjusts &= begun.adjusts;
        }
        self.push_change(stack, release);
    }

    /// Removes the last release if the batch of the present call has begun it.
    pub(super) fn take_batch(&mut self, stack: &str) -> Option<StackRelease> {
        let note = self.note().filter(|note| !note.batch.is_empty())?;
        let last = self.stack_history(stack).pop()?;
        let is_deployment = self.stack_changes.get(stack)?.last() != Some(last);
        if is_deployment || last.failed || last.batch != note.batch || last.actor != note.actor {
            return None;
        }
        Arc::make_mut(self.stack_changes.get_mut(stack)?).pop()
    }

    /// Returns whether an update of the current release has stopped at a failure.
    fn has_halted_update(&self, stack: &str) -> bool {
        let since = self.current_releases(stack).first().map(|release| release.time);
        let has_halted = |service: &Arc<Service>| {
            service.update.as_ref().is_some_and(|update| {
                [UpdateState::Paused, UpdateState::RollbackPaused].contains(&update.state)
                    && !update.is_canary()
                    && Some(update.started) >= since
            })
        };
        self.stack_services(stack).any(has_halted)
    }

    pub(super) fn mark_current(&mut self, stack: &str, has_failed: bool) {
        let numbers = Vec::from_iter(self.current_releases(stack).iter().map(|it| it.number));
        self.mark(stack, &numbers, has_failed);
    }

    pub(super) fn mark(&mut self, stack: &str, numbers: &[u64], has_failed: bool) {
        let lists = [self.stack_releases.get_mut(stack), self.stack_changes.get_mut(stack)];
        for release in lists.into_iter().flatten().flat_map(|all| Arc::make_mut(all).iter_mut()) {
            if numbers.contains(&release.number) {
                release.failed = has_failed;
            }
        }
    }

    fn push_change(&mut self, stack: &str, release: StackRelease) {
        let mut all = self.stack_changes.get(stack).map(|all| all.to_vec()).unwrap_or_default();
        if all.len() >= StackRelease::CHANGES_KEPT {
            // An autoscaler must not push out the releases that a rollback needs.
            all.remove(all.iter().position(|release| release.adjusts).unwrap_or(0));
        }
        all.push(release);
        self.stack_changes.insert_mut(stack.to_owned(), Arc::new(all));
        self.drop_unused_contents();
    }

    /// Returns whether the last release of a stack has no services.
    pub(super) fn is_removed_stack(&self, stack: &str) -> bool {
        let lists = [self.stack_releases.get(stack), self.stack_changes.get(stack)];
        let last = lists.into_iter().flatten().filter_map(|all| all.last());
        last.max_by_key(|release| release.number).is_some_and(|it| it.services.is_empty())
    }

    fn forget_oldest_removed(&mut self) {
        let stacks =
            BTreeSet::from_iter(self.stack_releases.keys().chain(self.stack_changes.keys()));
        let removed = stacks.into_iter().filter(|stack| self.is_removed_stack(stack));
        let mut removed = Vec::from_iter(removed.map(|stack| {
            (self.stack_history(stack).last().map(|release| release.time), stack.clone())
        }));
        removed.sort();
        for (_, stack) in removed.iter().rev().skip(REMOVED_KEPT) {
            self.forget_releases(stack);
        }
    }
}
