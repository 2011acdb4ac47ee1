//! Recent changes of the objects, for watches.
//!
//! States are cheap to keep, because they share everything that has not changed.

use std::{
    collections::VecDeque,
    sync::{Arc, RwLock},
    time::Duration,
};

use tokio::sync::watch;
use weft_model::State;

use crate::admit::Store;
use crate::audit::AuditLog;

/// Most steps in memory, and fewest that a watch may be behind.
const STEPS_MAX: usize = 1_024;

/// The changes from one state to a later one.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    /// Revision of the later state.
    pub(crate) revision: u64,
    pub(crate) before: Arc<State>,
    pub(crate) after: Arc<State>,
}

/// The steps of the last seconds. Earlier ones would keep all removed objects in memory, so they are
/// computed again from a checkpoint and the log.
pub(crate) struct History {
    steps: RwLock<VecDeque<Step>>,
    checkpoints: RwLock<VecDeque<Checkpoint>>,
    newest: watch::Sender<u64>,
}

struct Checkpoint {
    state: Arc<State>,
    /// Number of steps since.
    age: usize,
}

/// Result of looking up the next step.
pub(crate) enum Next {
    Step(Step),
    /// There is no later change yet.
    Wait,
    /// The changes after the revision are not in memory; see [`History::replay`].
    Lost,
}

impl History {
    pub(crate) fn new(state: Arc<State>) -> Self {
        let revision = state.revision();
        let checkpoints = RwLock::new([Checkpoint { state: Arc::clone(&state), age: 0 }].into());
        let first = Step { revision, before: Arc::clone(&state), after: state };
        Self {
            steps: RwLock::new(VecDeque::from([first])),
            checkpoints,
            newest: watch::channel(revision).0,
        }
    }

    pub(crate) fn newest(&self) -> Arc<State> {
        let steps = self.steps.read().expect("lock is not poisoned");
        Arc::clone(&steps.back().expect("there is always a step").after)
    }

    pub(crate) fn watch(&self) -> watch::Receiver<u64> {
        self.newest.subscribe()
    }

    /// Returns the first step after `revision`, which must be the result of a recorded step.
    pub(crate) fn after(&self, revision: u64) -> Next {
        let steps = self.steps.read().expect("lock is not poisoned");
        let next = steps.partition_point(|step| step.revision <= revision);
        let newest = steps.back().map_or(0, |step| step.revision);
        if revision > newest {
            return Next::Wait;
        }
        match next.checked_sub(1).and_then(|own| steps.get(own)) {
            Some(own) if revision == own.revision => {
                steps.get(next).map_or(Next::Wait, |step| Next::Step(step.clone()))
            }
            // Either too old, or between two states that were recorded as one step.
            Some(_) | None => Next::Lost,
        }
    }

    /// Computes the first step after `revision` from the log. The state of that revision saves work, if it is `known`.
    pub(crate) async fn replay(
        &self,
        store: &Store,
        revision: u64,
        known: Option<Arc<State>>,
    ) -> Option<Step> {
        let mut before = known.unwrap_or(self.checkpoint(revision)?);
        while before.revision() <= revision {
            let after = store.state_after(before.revision(), &before).await.inspect_err(
                |error| tracing::warn!(%error, revision, "failed to read the log for a watch"),
            );
            let after = Arc::new(after.ok()??);
            if before.revision() == revision {
                return Some(Step { revision: after.revision(), before, after });
            }
            before = after;
            tokio::task::yield_now().await;
        }
        None
    }

    /// Returns the last checkpoint up to a revision.
    fn checkpoint(&self, revision: u64) -> Option<Arc<State>> {
        let checkpoints = self.checkpoints.read().expect("lock is not poisoned");
        checkpoints
            .iter()
            .map(|checkpoint| &checkpoint.state)
            .rfind(|state| state.revision() <= revision)
            .cloned()
    }

    /// Records the states of the store until it stops.
    pub(crate) async fn record(&self, store: &Store, audit: Option<&AuditLog>, kept: Duration) {
        let mut changes = store.watch();
        let mut expiry = tokio::time::interval(kept);
        expiry.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut aging = 0;
        loop {
            // One step per log entry: managers apply entries in batches of different sizes, and a watch
            // may continue on another manager from any of them.
            let states = store.take_applied_states();
            audit.iter().for_each(|log| log.add_changes(&states));
            for state in states {
                if state.revision() > *self.newest.borrow() {
                    self.push(state);
                }
            }
            tokio::select! {
                biased;
                _ = expiry.tick() => {
                    self.forget_before(aging);
                    aging = *self.newest.borrow();
                }
                changed = changes.changed() => if changed.is_err() {
                    return;
                },
            }
        }
    }

    fn forget_before(&self, revision: u64) {
        let mut steps = self.steps.write().expect("lock is not poisoned");
        let count = steps.partition_point(|step| step.revision < revision);
        let expired = Vec::from_iter(steps.drain(..count));
        if let Some(first) = steps.front_mut() {
            first.before = Arc::clone(&first.after);
        }
        // Freeing takes long, so readers go first.
        drop(steps);
        drop(expired);
    }

    fn update_checkpoints(&self, state: &Arc<State>) {
        let mut checkpoints = self.checkpoints.write().expect("lock is not poisoned");
        checkpoints.iter_mut().for_each(|checkpoint| checkpoint.age += 1);
        // A gap may stand for a snapshot, whose entries are not in the log.
        let follows_gap = state.revision() != *self.newest.borrow() + 1;
        if follows_gap || checkpoints.back().is_none_or(|last| last.age >= STEPS_MAX) {
            checkpoints.push_back(Checkpoint { state: Arc::clone(state), age: 0 });
        }
        if checkpoints.get(1).is_some_and(|second| second.age >= STEPS_MAX) {
            checkpoints.pop_front();
        }
    }

    fn push(&self, state: Arc<State>) {
        self.update_checkpoints(&state);
        let revision = state.revision();
        let mut steps = self.steps.write().expect("lock is not poisoned");
        let before = Arc::clone(&steps.back().expect("there is always a step").after);
        steps.push_back(Step { revision, before, after: state });
        if steps.len() > STEPS_MAX {
            steps.pop_front();
        }
        drop(steps);
        self.newest.send_replace(revision);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the state after commands up to `revision` that change nothing.
    fn at(state: &State, revision: u64) -> Arc<State> {
        let mut next = state.clone();
        next.apply(revision, &weft_model::Proposal::default());
        Arc::new(next)
    }

    fn with_cluster(revision: u64) -> Arc<State> {
        let now = weft_model::Time(1);
        let made = weft_manager_controller::fixtures::cluster(Default::default(), now);
        let node = weft_manager_controller::fixtures::new_node(2, Default::default());
        let command = weft_model::Command::CreateCluster { cluster: Box::new(made), node };
        let mut state = State::default();
        let proposal =
            weft_model::Proposal { request: None, now, commands: vec![command], note: None };
        state.apply(revision, &proposal).into_result().unwrap();
        Arc::new(state)
    }

    fn relabelled(state: &State, revision: u64) -> Arc<State> {
        let node = state.nodes().next().unwrap();
        let mut spec = node.spec.clone();
        spec.labels.insert("n".into(), revision.to_string());
        let command = weft_model::Command::UpdateNode { id: node.id, expect: None, spec };
        let mut next = state.clone();
        let commands = vec![command];
        let proposal = weft_model::Proposal { commands, ..Default::default() };
        next.apply(revision, &proposal).into_result().unwrap();
        Arc::new(next)
    }

    #[test]
    fn watches_resume_only_from_recorded_revisions() {
        let history = History::new(Arc::new(State::default()));
        let first = with_cluster(5);
        history.push(first.clone());
        history.push(at(&first, 7));
        let last = relabelled(&at(&first, 7), 9);
        history.push(last.clone());
        let after = |revision| match history.after(revision) {
            Next::Step(step) => format!("step {}", step.revision),
            Next::Wait => "wait".to_owned(),
            Next::Lost => "lost".to_owned(),
        };
        let expected = [
            (0, "step 5"),
            // Between two states that were recorded as one step.
            (4, "lost"),
            (5, "step 7"),
            (7, "step 9"),
            (8, "lost"),
            (9, "wait"),
            (10, "wait"),
        ];
        for (revision, expected) in expected {
            assert_eq!(after(revision), expected, "after {revision}");
        }
        let Next::Step(step) = history.after(5) else { panic!("a step") };
        assert_eq!((step.before.revision(), step.after.revision()), (5, 7));
    }

    #[test]
    fn only_checkpoints_outlast_the_expiry_and_they_cover_the_last_steps() {
        let history = History::new(with_cluster(1));
        let mut states = Vec::new();
        for revision in 2..4 * STEPS_MAX as u64 {
            history.push(at(&history.newest(), revision));
            history.forget_before(revision);
            states.push(Arc::downgrade(&history.newest()));
            assert!(history.checkpoint(revision.saturating_sub(STEPS_MAX as u64).max(1)).is_some());
        }
        assert_eq!(states.iter().filter(|state| state.strong_count() > 0).count(), 3);
        history.push(at(&history.newest(), 50_000));
        assert_eq!(history.checkpoint(50_000).unwrap().revision(), 50_000);
    }

    #[test]
    fn old_steps_are_forgotten() {
        let mut state = with_cluster(1);
        let history = History::new(state.clone());
        for revision in 2..=STEPS_MAX as u64 + 2 {
            state = relabelled(&state, revision);
            history.push(state.clone());
        }
        assert!(matches!(history.after(1), Next::Lost));
        assert!(matches!(history.after(state.revision() - 1), Next::Step(_)));
        assert_eq!(history.steps.read().unwrap().len(), STEPS_MAX);
    }
}
