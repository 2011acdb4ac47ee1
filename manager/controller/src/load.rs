//! Task counts and recent failures of each node, for the scheduler.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use weft_model::{Node, NodeId, Service, ServiceId, State, Task, Time};

use crate::{
    affinity,
    slots::{self, has_failed, is_current, node_of},
    spread::Spread,
};

/// Number of recent failures after which a node is tried last for a service.
const FAILURES_MAX: u32 = 3;
/// Time for which a failure counts against a node, as in Docker.
const FAILURE_KEPT: Duration = Duration::from_secs(300);

/// The live tasks of all nodes, without those whose successors are placed or about to be.
pub(crate) struct Load {
    all: BTreeMap<NodeId, usize>,
    /// The nodes by their number of tasks, then by their own number.
    ranking: BTreeMap<(usize, u64, NodeId), Arc<Node>>,
    /// Only the services with waiting tasks.
    services: BTreeMap<ServiceId, ServiceLoad>,
}

pub(crate) struct ServiceLoad {
    pub spread: Spread,
    /// Nodes on which the current spec keeps failing, would lack a limit, or would find a full disk.
    pub faulty: BTreeSet<NodeId>,
    /// Nodes on which other tasks count on the service.
    pub accompanied: BTreeSet<NodeId>,
    pub slots: slots::Slots,
}

impl Load {
    pub(crate) fn of(state: &State, waiting: &[Arc<Task>], now: Time) -> Self {
        let mut all = BTreeMap::<NodeId, usize>::new();
        for node in state.tasks().filter(|task| task.is_live()).filter_map(|task| task.node) {
            *all.entry(node).or_default() += 1;
        }
        let ids: BTreeSet<_> = waiting.iter().map(|task| task.service).collect();
        let mut services = BTreeMap::new();
        for service in ids.into_iter().filter_map(|id| state.service(id)) {
            let (slots, mut spread) = (slots::of(state, service), Spread::new(service));
            for tasks in slots.values() {
                let mut live = tasks.iter().filter(|task| task.is_live());
                live.next().and_then(|task| node_of(state, task)).inspect(|node| spread.add(node));
                for node in live.filter_map(|predecessor| predecessor.node) {
                    all.entry(node).and_modify(|count| *count -= 1);
                }
            }
            for tasks in
                state.fellows(service).flat_map(|fellow| slots::of(state, fellow).into_values())
            {
                let node = tasks
                    .iter()
                    .filter(|task| task.is_live())
                    .find_map(|task| node_of(state, task));
                node.inspect(|node| spread.add(node));
            }
            let mut faulty = faulty_nodes(state, service, now);
            let unsound = state.nodes().filter(|node| {
                node.description.disk_full
                    || node.description.health.ignored_limit(&service.spec.container).is_some()
            });
            faulty.extend(unsound.map(|node| node.id));
            let accompanied = affinity::accompanied_on(state, service);
            services.insert(service.id, ServiceLoad { spread, faulty, accompanied, slots });
        }
        let mut load = Self { all, ranking: BTreeMap::new(), services };
        load.ranking = state.nodes().map(|node| (load.rank(node), Arc::clone(node))).collect();
        load
    }

    /// Returns the nodes with their numbers of tasks, the emptiest first.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (usize, &Arc<Node>)> {
        self.ranking.iter().map(|((tasks, ..), node)| (*tasks, node))
    }

    pub(crate) fn of_service(&self, service: ServiceId) -> Option<&ServiceLoad> {
        self.services.get(&service)
    }

    pub(crate) fn add(&mut self, state: &State, service: &Service, node: Arc<Node>) {
        self.ranking.remove(&self.rank(&node));
        *self.all.entry(node.id).or_default() += 1;
        for part in state.with_fellows(service) {
            self.services.entry(part.id).and_modify(|load| load.spread.add(&node));
        }
        self.ranking.insert(self.rank(&node), node);
    }

    fn rank(&self, node: &Node) -> (usize, u64, NodeId) {
        (self.all.get(&node.id).copied().unwrap_or(0), node.number, node.id)
    }
}

fn faulty_nodes(state: &State, service: &Service, now: Time) -> BTreeSet<NodeId> {
    let recent = state.tasks_of(service.id).filter(|task| {
        has_failed(task) && is_current(service, task) && now.since(task.status.since) < FAILURE_KEPT
    });
    let mut failures = BTreeMap::<NodeId, u32>::new();
    for task in recent {
        let Some(count) = task.node.map(|node| failures.entry(node).or_default()) else { continue };
        // The history may be too short to have the earlier attempts.
        *count += if task.attempt + 1 >= FAILURES_MAX { FAILURES_MAX } else { 1 };
    }
    failures.into_iter().filter(|(_, count)| *count >= FAILURES_MAX).map(|(id, _)| id).collect()
}
