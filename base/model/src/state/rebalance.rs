//! A rebalance: an update that keeps the spec, and replaces chosen tasks.

use std::collections::BTreeMap;

use super::State;
use crate::{
    command::Applied,
    id::{NodeId, ServiceId, TaskId},
    object::{UpdateState, UpdateStatus},
    rejected::Rejected,
};

impl State {
    pub(super) fn rebalance(
        &mut self,
        id: ServiceId,
        moves: &BTreeMap<TaskId, NodeId>,
    ) -> Result<Applied, Rejected> {
        let started = self.now;
        let (state, completed, message) = match moves.is_empty() {
            true => (UpdateState::Completed, Some(started), "rebalance completed".to_owned()),
            false => (UpdateState::Updating, None, "rebalance in progress".to_owned()),
        };
        self.edit_service(id, |service| {
            service.update = Some(UpdateStatus {
                pause_after: 0,
                not_rolled_back: String::new(),
                state,
                started,
                completed,
                message,
            });
            service.rebalance.clone_from(moves);
            Ok(())
        })
    }

    /// Returns a copy in which a task counts against another node. It is only good for planning.
    #[must_use]
    pub fn with_task_on(&self, task: TaskId, node: NodeId) -> Self {
        let mut copy = self.clone();
        copy.change_task(task, |task| task.node = Some(node));
        copy
    }
}
