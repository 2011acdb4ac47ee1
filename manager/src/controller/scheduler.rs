//! Assigns tasks to nodes, spread within the constraints, or records why no node is suitable.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use weft_model::{
    Command, Desired, Node, NodeId, Service, ServiceId, State, Task, TaskState,
    object::{PendingReason, Slot},
    spec::UpdateOrder,
};

use super::{
    draft::Draft,
    filter::{self, FilterReason},
    start_order,
};

/// Number of live tasks on each node.
#[derive(Default)]
struct Load {
    all: BTreeMap<NodeId, usize>,
    /// The nodes by their number of tasks, then by their own number.
    ranking: BTreeMap<(usize, u64, NodeId), Arc<Node>>,
    /// Only the services with waiting tasks.
    by_service: BTreeMap<ServiceId, BTreeMap<NodeId, usize>>,
}

impl Load {
    fn of(state: &State, waiting: &[Arc<Task>]) -> Self {
        let services: BTreeSet<_> = waiting.iter().map(|task| task.service).collect();
        let mut load = Self::default();
        for task in state.tasks().filter(|task| task.is_live()) {
            let Some(node) = task.node else { continue };
            *load.all.entry(node).or_default() += 1;
            if services.contains(&task.service) {
                *load.by_service.entry(task.service).or_default().entry(node).or_default() += 1;
            }
        }
        load.ranking = state.nodes().map(|node| (load.rank(node), Arc::clone(node))).collect();
        load
    }

    fn rank(&self, node: &Node) -> (usize, u64, NodeId) {
        (self.all.get(&node.id).copied().unwrap_or(0), node.number, node.id)
    }

    fn add(&mut self, service: ServiceId, node: Arc<Node>) {
        self.ranking.remove(&self.rank(&node));
        *self.all.entry(node.id).or_default() += 1;
        *self.by_service.entry(service).or_default().entry(node.id).or_default() += 1;
        self.ranking.insert(self.rank(&node), node);
    }

    /// Returns a function that counts the tasks of a service on a node.
    fn of_service(&self, service: ServiceId) -> impl Fn(&Node) -> usize {
        let tasks = self.by_service.get(&service);
        move |node| tasks.and_then(|tasks| tasks.get(&node.id)).copied().unwrap_or(0)
    }
}

/// Number of nodes rejected for each reason.
type Reasons = BTreeMap<FilterReason, usize>;

/// Assigns a node to every task that has its addresses and whose start time has come.
pub(super) fn run(draft: &mut Draft) {
    let waiting: Vec<_> = draft
        .state()
        .unassigned_tasks()
        .filter(|task| task.status.state == TaskState::Pending && task.desired == Desired::Running)
        .cloned()
        .collect();
    if waiting.is_empty() {
        return;
    }
    let mut load = Load::of(draft.state(), &waiting);
    // If no node is suitable for one replica, none is for the next of the same spec.
    let mut unplaceable: BTreeMap<(ServiceId, u64), Reasons> = BTreeMap::new();
    let mut obstacles = BTreeMap::new();
    for task in waiting {
        if draft.is_full() {
            return;
        }
        if task.start_at > draft.now() {
            draft.wake(task.start_at);
            continue;
        }
        let is_replica = matches!(task.slot, Slot::Replica(_));
        let same = (task.service, task.spec_version);
        if let Some(reasons) = unplaceable.get(&same).filter(|_| is_replica) {
            explain(draft, &task, reasons);
            continue;
        }
        let Some(service) = draft.state().service(task.service).cloned() else { continue };
        let obstacle = || start_order::obstacle(draft.state(), &service);
        if let Some((reason, hint)) = obstacles.entry(service.id).or_insert_with(obstacle) {
            set_pending(draft, &task, reason.clone(), hint);
            continue;
        }
        match choose(draft.state(), &load, &service, &task) {
            Ok(node) => {
                draft.decide(Command::Assign { task: task.id, node: node.id });
                load.add(service.id, node);
            }
            Err(reasons) => {
                explain(draft, &task, &reasons);
                if is_replica {
                    unplaceable.insert(same, reasons);
                }
            }
        }
    }
}

/// Chooses a suitable node: first the one with the fewest tasks of the service under each spread
/// label, then with the fewest tasks of the service, then with the fewest tasks.
fn choose(
    state: &State,
    load: &Load,
    service: &Service,
    task: &Task,
) -> Result<Arc<Node>, Reasons> {
    let held = load.of_service(service.id);
    let labels = &service.spec.placement.spread;
    let by_value: Vec<_> =
        labels.iter().map(|label| by_value(state, load, service, label)).collect();
    let (mut reasons, mut best) = (Reasons::new(), None::<(Vec<usize>, _)>);
    for node in load.ranking.values() {
        let spread =
            labels.iter().zip(&by_value).map(|(label, tasks)| tasks[&node.spec.labels.get(label)]);
        let tasks: Vec<usize> = spread.chain([held(node)]).collect();
        if best.as_ref().is_some_and(|(fewest, _)| *fewest <= tasks) {
            continue;
        }
        match filter::check(state, service, task, node, held(node)) {
            // No later node can be better.
            Ok(()) if tasks.iter().all(|count| *count == 0) => return Ok(Arc::clone(node)),
            Ok(()) => best = Some((tasks, node)),
            Err(reason) => *reasons.entry(reason).or_default() += 1,
        }
    }
    best.map(|(_, node)| Arc::clone(node)).ok_or(reasons)
}

/// Counts the service's tasks on all nodes that share a value of the label.
fn by_value<'a>(
    state: &'a State,
    load: &Load,
    service: &Service,
    label: &str,
) -> BTreeMap<Option<&'a String>, usize> {
    let (held, mut tasks) = (load.of_service(service.id), BTreeMap::new());
    for node in state.nodes() {
        *tasks.entry(node.spec.labels.get(label)).or_default() += held(node);
    }
    tasks
}

fn explain(draft: &mut Draft, task: &Task, reasons: &Reasons) {
    let overlaps = draft.state().service(task.service).is_some_and(|service| {
        service.update.as_ref().is_some_and(|update| update.completed.is_none())
            && service.update_config().order == UpdateOrder::StartFirst
    });
    set_pending(draft, task, filter::explain(reasons), filter::hint(reasons, overlaps));
}

fn set_pending(draft: &mut Draft, task: &Task, reason: String, hint: &str) {
    if task.stuck.as_ref().is_none_or(|stuck| stuck.reason != reason) {
        let hint = hint.to_owned();
        let stuck = Some(PendingReason { reason, hint, since: draft.now() });
        draft.decide(Command::Explain { task: task.id, stuck });
    }
}
