//! Conversion of a node's report about its resources.

use weft_model::object::{NodeHealth, NodeVolumes, Shortage};

use super::value;
use crate::v1::{self, node_health};

const ITEMS_MAX: usize = 16;
const TASKS_MAX: usize = 256;
const TEXT_MAX: usize = 255;

pub(super) fn health(health: &NodeHealth) -> v1::NodeHealth {
    let NodeHealth {
        start_error,
        shortages,
        missing_controllers,
        paused_tasks,
        silent_mounts,
        faulty_mounts,
        backups,
    } = health.clone();
    let shortages = shortages.into_iter().map(|Shortage { resource, percent, hint }| {
        node_health::Shortage { resource, percent, hint }
    });
    let backups = backups.into_iter().map(|(name, times)| {
        (name, node_health::Backups { times: times.into_iter().map(value::timestamp).collect() })
    });
    v1::NodeHealth {
        start_error,
        shortages: shortages.collect(),
        missing_controllers: missing_controllers.into_iter().collect(),
        paused_tasks: paused_tasks.iter().map(ToString::to_string).collect(),
        silent_mounts: silent_mounts.into_iter().map(|(id, path)| (id.to_string(), path)).collect(),
        faulty_mounts: faulty_mounts.into_iter().map(|(id, text)| (id.to_string(), text)).collect(),
        backups: backups.collect(),
    }
}

/// Cuts the report to its limits, so that a node cannot fill the log.
pub(super) fn health_of(wire: v1::NodeHealth) -> NodeHealth {
    let v1::NodeHealth {
        start_error,
        shortages,
        missing_controllers,
        paused_tasks,
        silent_mounts,
        faulty_mounts,
        backups,
    } = wire;
    let cut = |text: String| format!("{text:.TEXT_MAX$}");
    let shortages = shortages.into_iter().take(ITEMS_MAX).map(|shortage| Shortage {
        resource: cut(shortage.resource),
        percent: shortage.percent.min(100),
        hint: cut(shortage.hint),
    });
    let backups = backups.into_iter().take(NodeVolumes::MAX).map(|(name, backups)| {
        (cut(name), backups.times.iter().take(NodeHealth::BACKUPS_KEPT).map(value::time).collect())
    });
    let silent_mounts =
        silent_mounts.into_iter().filter_map(|(id, path)| Some((id.parse().ok()?, cut(path))));
    let faulty_mounts =
        faulty_mounts.into_iter().filter_map(|(id, text)| Some((id.parse().ok()?, cut(text))));
    NodeHealth {
        start_error: cut(start_error),
        paused_tasks: paused_tasks.iter().flat_map(|id| id.parse()).take(TASKS_MAX).collect(),
        silent_mounts: silent_mounts.take(TASKS_MAX).collect(),
        faulty_mounts: faulty_mounts.take(TASKS_MAX).collect(),
        shortages: shortages.collect(),
        missing_controllers: missing_controllers.into_iter().take(ITEMS_MAX).map(cut).collect(),
        backups: backups.collect(),
    }
}
