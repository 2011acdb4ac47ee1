//! The slots that a completed update has left out, because their nodes are down or paused.

use std::collections::{BTreeMap, BTreeSet};

use weft_manager_health::condition::slot;
use weft_proto::{
    facts::{
        service::replicas,
        task::{is_wanted, runs},
    },
    v1::{self, DesiredState},
};

/// The nodes of those slots, with their states.
#[derive(Debug, Default)]
pub(super) struct LeftOut(BTreeMap<(u32, String), String>);

impl LeftOut {
    pub(super) fn of(service: &v1::Service, tasks: &BTreeMap<String, v1::Task>) -> Self {
        let state = service.update_status.as_ref().map_or("", |status| &status.state);
        let is_global = service.spec.as_ref().is_some_and(|spec| replicas(spec).is_none());
        // Replicas of which none runs are no success.
        if !matches!(state, "completed" | "rollback_completed")
            || !(is_global || tasks.values().any(runs))
        {
            return Self::default();
        }
        let (new, old): (Vec<_>, Vec<_>) =
            tasks.values().partition(|task| task.spec_version == service.spec_version);
        let placed = new.into_iter().filter(|task| is_wanted(task) && !task.node_id.is_empty());
        let placed: BTreeSet<_> = placed.map(slot).collect();
        let left =
            old.into_iter().filter(|task| !placed.contains(&slot(task))).filter_map(|task| {
                let state = match task {
                    _ if task.node_down && task.desired_state() != DesiredState::Remove => "down",
                    _ if task.node_paused && is_wanted(task) => "paused",
                    _ => return None,
                };
                Some((key(task), format!("{} ({state})", task.node_hostname)))
            });
        Self(left.collect())
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn has(&self, task: &v1::Task) -> bool {
        self.0.contains_key(&key(task))
    }

    pub(super) fn warning(&self) -> Option<String> {
        let nodes = Vec::from_iter(self.0.values().map(String::as_str).collect::<BTreeSet<_>>());
        (!nodes.is_empty()).then(|| {
            let nodes = nodes.join(", ");
            format!("not updated on {nodes}; those tasks are replaced when their nodes are back")
        })
    }
}

fn key(task: &v1::Task) -> (u32, String) {
    let (number, node) = slot(task);
    (number, node.to_owned())
}
