//! Recent changes of the objects, for watches.
//!
//! States are cheap to keep, because they share everything that has not changed. The differences
//! between two states are computed once and shared by all watches.

use std::{
    collections::VecDeque,
    sync::{Arc, RwLock},
};

use tokio::sync::watch;
use weft_model::{Network, Node, Service, State, Task, fault::Fault, state::Pair};
use weft_proto::{convert::seen, v1::WatchKind};

use crate::store::Store;

/// Maximum number of steps. A watch that is further behind must start again.
const STEPS_MAX: usize = 1_024;

#[derive(Clone, Debug)]
pub(crate) enum Object {
    Node(Arc<Node>),
    Network(Arc<Network>),
    Service(Arc<Service>),
    Task(Arc<Task>),
    Fault(Arc<Fault>),
}

#[derive(Clone, Debug)]
pub(crate) struct Event {
    pub(crate) kind: WatchKind,
    pub(crate) object: Object,
}

/// The changes from one state to a later one.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    /// Revision of the later state.
    pub(crate) revision: u64,
    /// Revision up to which nothing else has changed.
    until: u64,
    pub(crate) events: Arc<[Event]>,
    pub(crate) before: Arc<State>,
    pub(crate) after: Arc<State>,
}

/// The most recent steps.
pub(crate) struct History {
    steps: RwLock<VecDeque<Step>>,
    newest: watch::Sender<u64>,
}

/// Result of looking up the next step.
pub(crate) enum Next {
    Step(Step),
    /// There is no later change yet.
    Wait,
    /// The changes after the revision are no longer kept.
    Lost,
}

impl History {
    pub(crate) fn new(state: Arc<State>) -> Self {
        let revision = state.revision();
        let (events, before) = (Arc::new([]), Arc::clone(&state));
        let first = Step { revision, until: revision, events, before, after: state };
        Self { steps: RwLock::new(VecDeque::from([first])), newest: watch::channel(revision).0 }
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
        let newest = steps.back().map_or(0, |step| step.until);
        if revision > newest {
            return Next::Wait;
        }
        match next.checked_sub(1).and_then(|own| steps.get(own)) {
            Some(own) if revision <= own.until => {
                steps.get(next).map_or(Next::Wait, |step| Next::Step(step.clone()))
            }
            // Either too old, or between two states that were recorded as one step.
            Some(_) | None => Next::Lost,
        }
    }

    /// Records the states of the store until it stops.
    pub(crate) async fn record(&self, store: &Store<State>) {
        let mut changes = store.watch();
        loop {
            // One step per log entry: managers apply entries in batches of different sizes, and a watch
            // may continue on another manager from any of them.
            for state in store.take_applied_states() {
                if state.revision() > *self.newest.borrow() {
                    self.push(state);
                    // Computing the differences takes a while in a large cluster.
                    tokio::task::coop::consume_budget().await;
                }
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    fn push(&self, state: Arc<State>) {
        let revision = state.revision();
        let mut steps = self.steps.write().expect("lock is not poisoned");
        let last = steps.back_mut().expect("there is always a step");
        let events = changes(&last.after, &state);
        if events.is_empty() {
            last.until = revision;
        } else {
            let before = Arc::clone(&last.after);
            let events = events.into();
            steps.push_back(Step { revision, until: revision, events, before, after: state });
            if steps.len() > STEPS_MAX {
                steps.pop_front();
            }
        }
        drop(steps);
        self.newest.send_replace(revision);
    }
}

pub(crate) fn listing(state: &State) -> Vec<Event> {
    changes(&State::default(), state)
}

/// Returns the changes from one state to a later one, with referenced objects first.
fn changes(before: &State, after: &State) -> Vec<Event> {
    let mut events = Vec::new();
    compare(&before.changed_nodes(after), Object::Node, &mut events);
    compare(&before.changed_networks(after), Object::Network, &mut events);
    compare(&before.changed_services(after), Object::Service, &mut events);
    compare(&before.changed_tasks(after), Object::Task, &mut events);
    compare(&before.changed_faults(after), Object::Fault, &mut events);
    events.extend(shown_otherwise(before, after));
    events
}

/// Returns an update for each unchanged task that is shown differently because of its node.
fn shown_otherwise(before: &State, after: &State) -> Vec<Event> {
    let pairs = before.changed_nodes(after);
    let nodes = pairs.iter().filter_map(|pair| pair.old.zip(pair.new));
    nodes
        .filter(|(old, new)| seen::changes_tasks(old, new))
        .flat_map(|(_, node)| after.tasks_on(node.id))
        .filter(|task| !task.status.state.is_final() && before.task(task.id) == Some(*task))
        .map(|task| Event { kind: WatchKind::Updated, object: Object::Task(Arc::clone(task)) })
        .collect()
}

fn compare<T: PartialEq>(
    pairs: &[Pair<'_, T>],
    object: impl Fn(Arc<T>) -> Object,
    events: &mut Vec<Event>,
) {
    let mut note = |kind, it: &Arc<T>| events.push(Event { kind, object: object(Arc::clone(it)) });
    for pair in pairs {
        match (pair.old, pair.new) {
            (None, Some(new)) => note(WatchKind::Created, new),
            (Some(old), Some(new)) if old != new => note(WatchKind::Updated, new),
            _ => {}
        }
    }
    for gone in pairs.iter().filter(|pair| pair.new.is_none()).flat_map(Pair::any) {
        note(WatchKind::Removed, gone);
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
        let proposal = weft_model::Proposal { request: None, now, commands: vec![command] };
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
            (5, "step 9"),
            // Nothing had changed until then.
            (7, "step 9"),
            (8, "lost"),
            (9, "wait"),
            (10, "wait"),
        ];
        for (revision, expected) in expected {
            assert_eq!(after(revision), expected, "after {revision}");
        }
        let Next::Step(step) = history.after(5) else { panic!("a step") };
        assert_eq!(step.events.len(), 1);
        assert_eq!(step.events[0].kind, WatchKind::Updated);
        assert_eq!((step.before.revision(), step.after.revision()), (5, 9));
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

    #[test]
    fn created_updated_and_removed_objects_have_one_event_each() {
        let (before, after) = (with_cluster(1), State::default());
        let kinds =
            |a: &State, b: &State| changes(a, b).iter().map(|event| event.kind).collect::<Vec<_>>();
        assert_eq!(kinds(&after, &before), [WatchKind::Created]);
        assert_eq!(kinds(&before, &before), []);
        assert_eq!(kinds(&before, &relabelled(&before, 2)), [WatchKind::Updated]);
        assert_eq!(kinds(&before, &after), [WatchKind::Removed]);
    }
}
