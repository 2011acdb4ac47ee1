//! Chooses the tasks to move so that a service is spread evenly. The rollout moves them.

use std::{collections::BTreeMap, sync::Arc};

use weft_model::{Node, NodeId, Rejected, Service, State, Task, TaskId, spec::Mode};

use crate::{
    affinity, filter,
    load::{Load, ServiceLoad},
    slots::{fills, may_stay, node_of, serves},
    spread::Spread,
    volumes::{self, Home},
};

#[derive(Debug, Default)]
pub struct Plan {
    /// The tasks to replace, with the nodes for their successors.
    pub moves: BTreeMap<TaskId, NodeId>,
    /// Number of tasks that stay with their volumes.
    pub bound: usize,
}

/// Returns the moves that even out a service and restore its affinities; during a rebalance, those
/// that are left.
///
/// # Errors
/// If the service is not replicated, or its tasks are changing for another reason.
pub fn plan(state: &State, service: &Service) -> Result<Plan, Rejected> {
    let mut tasks: Vec<_> =
        state.tasks_of(service.id).filter(|task| fills(state, task)).cloned().collect();
    if service.update_in_progress().is_some() && !service.rebalance.is_empty() {
        let left = tasks.iter().filter_map(|it| Some((it.id, *service.rebalance.get(&it.id)?)));
        return Ok(Plan { moves: left.collect(), bound: 0 });
    }
    tasks.sort_by_key(|task| task.slot);
    check(state, service, &tasks)?;
    let load = &Load::of(state, &tasks, state.now());
    let Some(own) = load.of_service(service.id) else { return Ok(Plan::default()) };
    let (free, bound): (Vec<_>, Vec<_>) =
        tasks.iter().partition(|task| volumes::home(state, service, task.slot) == Home::Anywhere);
    let (spread, moves) = (own.spread.clone(), BTreeMap::new());
    let mut planner = Planner { state: state.clone(), service, load, own, spread, moves };
    let mut by_node = BTreeMap::<NodeId, (&Node, Vec<&Task>)>::new();
    for (task, node) in free.into_iter().filter_map(|it| Some((it, node_of(state, it)?))) {
        if !(affinity::is_misplaced(&planner.state, service, task) && planner.try_move(task, node))
        {
            by_node.entry(node.id).or_insert((node, Vec::new())).1.push(task);
        }
    }
    planner.even_out(by_node.into_values().collect());
    Ok(Plan { moves: planner.moves, bound: bound.len() })
}

fn check(state: &State, service: &Service, tasks: &[Arc<Task>]) -> Result<(), Rejected> {
    let name = &service.spec.name;
    let is_updating = service.update_in_progress().is_some() || service.is_paused();
    let unsettled = tasks.iter().find(|it| !serves(state, it) || !may_stay(state, service, it));
    let why = if !matches!(service.spec.mode, Mode::Replicated { .. }) {
        "its mode is not replicated".to_owned()
    } else if is_updating && service.rebalance.is_empty() {
        "its last update has not completed".to_owned()
    } else if let Some(task) = unsettled {
        format!("{} is not running, or is being replaced", task.name())
    } else {
        return Ok(());
    };
    let what = format!("service {name} cannot be rebalanced");
    Err(Rejected::Forbidden { what, why, hint: format!("weft service ps {name}") })
}

struct Planner<'a> {
    service: &'a Service,
    load: &'a Load,
    own: &'a ServiceLoad,
    moves: BTreeMap<TaskId, NodeId>,
    /// The state and the spread after `moves`.
    state: State,
    spread: Spread,
}

impl Planner<'_> {
    /// Takes tasks from the fullest nodes for as long as that helps.
    fn even_out(&mut self, mut sources: Vec<(&Node, Vec<&Task>)>) {
        // A move may open the way for one that did not help before.
        let mut resting = Vec::new();
        let mut known = self.moves.len();
        while let Some(at) =
            (0..sources.len()).max_by_key(|at| self.spread.crowding(sources[*at].0))
        {
            let (node, tasks) = &mut sources[at];
            if tasks.pop_if(|task| self.try_move(task, node)).is_none() {
                resting.push(sources.remove(at));
            }
            if sources.is_empty() && known < self.moves.len() {
                known = self.moves.len();
                sources.append(&mut resting);
            }
        }
    }

    /// Plans a move if the task has a better node than `from`, and returns whether it has.
    fn try_move(&mut self, task: &Task, from: &Node) -> bool {
        self.spread.remove(from);
        let target = self.better_node(task, from);
        self.spread.add(target.as_deref().unwrap_or(from));
        let Some(target) = target else { return false };
        self.state = self.state.with_task_on(task.id, target.id);
        self.moves.insert(task.id, target.id);
        true
    }

    fn better_node(&self, task: &Task, from: &Node) -> Option<Arc<Node>> {
        let (state, service, here) = (&self.state, self.service, self.spread.crowding(from));
        let is_needed = here.last() == Some(&0) && self.own.accompanied.contains(&from.id);
        let mut to_beat = match affinity::is_misplaced(state, service, task) {
            true => vec![usize::MAX],
            false if is_needed => return None,
            false => here,
        };
        let mut best = None;
        for (_, node) in self.load.nodes().filter(|(_, it)| !self.own.faulty.contains(&it.id)) {
            let crowding = self.spread.crowding(node);
            if crowding < to_beat && filter::check(state, service, task, node).is_ok() {
                (to_beat, best) = (crowding, Some(node));
            }
        }
        best.cloned()
    }
}
