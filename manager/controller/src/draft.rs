//! A working copy of the state, to which decisions are applied immediately.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use weft_model::{Command, Proposal, Service, ServiceId, State, Task, TaskId, Time};

use crate::{
    Step,
    guards::{self, Consent},
    volumes::Obstacle,
};

/// Maximum number of commands in one step, which keeps the log entry well below the maximum message
/// size. The rest follows in the next step.
const COMMANDS_MAX: usize = 2_000;

/// Working copy of the controllers.
pub(crate) struct Draft {
    state: State,
    now: Time,
    commands: Vec<Command>,
    wake_at: Option<Time>,
    /// The services that may need a decision; `None`: all.
    pub(crate) scope: Option<BTreeSet<ServiceId>>,
    /// The members that a controller has not been allowed to stop in this round.
    pub(crate) delayed_stops: BTreeMap<TaskId, Obstacle>,
    pub(crate) clearances: Option<Arc<crate::clearance::Clearances>>,
    pub(crate) contacts: Option<Arc<crate::clearance::Contacts>>,
}

impl Draft {
    pub(crate) fn new(state: &State, now: Time) -> Self {
        Self {
            state: state.clone(),
            now,
            commands: Vec::new(),
            wake_at: None,
            scope: None,
            delayed_stops: BTreeMap::new(),
            clearances: None,
            contacts: None,
        }
    }

    /// Returns the state with all decisions applied.
    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    pub(crate) fn services(&self) -> Vec<Arc<Service>> {
        match &self.scope {
            Some(ids) => ids.iter().filter_map(|id| self.state.service(*id)).cloned().collect(),
            None => self.state.services().cloned().collect(),
        }
    }

    /// Returns the tasks of the services in scope, including removed services.
    pub(crate) fn tasks(&self) -> Vec<&Arc<Task>> {
        match &self.scope {
            Some(ids) => ids.iter().flat_map(|id| self.state.tasks_of(*id)).collect(),
            None => self.state.tasks().collect(),
        }
    }

    /// Returns the leader's time.
    pub(crate) fn now(&self) -> Time {
        self.now
    }

    /// Applies and records a command. Commands that the state or a guard rejects are dropped; the next
    /// run decides again.
    pub(crate) fn decide(&mut self, command: Command) {
        if command.is_judged() {
            self.decide_together(|draft| draft.try_decide(command));
        } else {
            self.try_decide(command);
        }
    }

    /// Keeps the decisions of `steps` only if it succeeds, and they pass the guards as one change.
    pub(crate) fn decide_together(&mut self, steps: impl FnOnce(&mut Self) -> Option<()>) -> bool {
        let (before, decided) = (self.state.clone(), self.commands.len());
        let passes = steps(self).is_some()
            && guards::check(&before, &self.state, &Consent::AUTOMATIC).is_ok();
        if !passes {
            self.state = before;
            self.commands.truncate(decided);
        }
        passes
    }

    /// One of the steps of [`Self::decide_together`].
    pub(crate) fn try_decide(&mut self, command: Command) -> Option<()> {
        if self.is_full() {
            return None;
        }
        let commands = vec![command];
        let proposal = Proposal { request: None, now: self.now, commands, note: None };
        self.state.apply_part(self.state.revision(), &proposal).into_result().ok()?;
        self.commands.extend(proposal.commands);
        Some(())
    }

    /// Requests another run at `at`, unless something changes before.
    pub(crate) fn wake(&mut self, at: Time) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// Discards requested runs. Only those of the last round count, because earlier rounds saw an
    /// outdated state.
    pub(crate) fn forget_wakes(&mut self) {
        self.wake_at = None;
    }

    pub(crate) fn decisions(&self) -> usize {
        self.commands.len()
    }

    /// Returns whether the maximum number of decisions is reached.
    pub(crate) fn is_full(&self) -> bool {
        self.commands.len() >= COMMANDS_MAX
    }

    pub(crate) fn finish(self) -> Step {
        Step { commands: self.commands, wake_at: self.wake_at }
    }
}
