//! Model of the database's volume: which writes each host has, and the hosts' part in a move.
//!
//! Unlike real nodes, these check neither generations nor running containers, so the invariants rest
//! on the managers alone.

use std::{collections::BTreeMap, sync::Arc};

use rand::RngExt as _;
use weft_manager_controller::moves::{self, Group};
use weft_model::{
    Command, NodeId, Task,
    id::MoveId,
    object::{MoveStage, VolumeMove},
};

use super::{World, hosts::describe};

const VOLUME: &str = "data";

#[derive(Default)]
pub(super) struct Disks {
    /// Number of writes since the database first served.
    writes: u64,
    /// The last write in each host's volume, and the generation with which it arrived.
    volumes: BTreeMap<NodeId, (u64, u64)>,
    /// The last write that each move has copied, and the stage in which it did.
    copies: BTreeMap<MoveId, (Option<u64>, MoveStage)>,
}

impl World {
    pub(super) fn move_volume(&mut self, target: NodeId) {
        let Some(binding) = self.state.binding(VOLUME).filter(|it| it.node != target) else {
            return;
        };
        let group = Group::around(&self.state, binding.node, [&binding.name]);
        if self.state.move_of(VOLUME).is_none()
            && moves::check(&self.state, &group, target, &mut self.ids).is_ok()
        {
            let id = MoveId::from_bytes(self.random.random());
            self.event("move", target.short());
            self.apply(Command::StartMove { id, spec: group.spec(target, false) });
        }
    }

    /// Lets the hosts take their next steps, each at its own pace.
    pub(super) fn run_moves(&mut self) {
        let going = self.state.moves().filter(|it| !it.stage.is_final());
        for found in going.cloned().collect::<Vec<_>>() {
            let fails = self.hosts.has_faults() && self.random.random_ratio(1, 40);
            if fails && found.stage.is_undecided() {
                let kind = if found.stopped.is_some() { "late failure" } else { "early failure" };
                self.event(kind, found.id.short());
                self.apply(Command::FailMove { id: found.id, error: kind.to_owned() });
            } else if self.random.random()
                && self.has_done_step(&found)
                && let Some(stage) = found.stage.next()
            {
                let is_drain = stage == MoveStage::Switched && found.spec.drains;
                self.event(
                    if is_drain { "drained volume" } else { stage.word() },
                    found.id.short(),
                );
                self.apply(Command::AdvanceMove { id: found.id, stage });
            }
        }
    }

    fn has_done_step(&mut self, found: &VolumeMove) -> bool {
        let (source, disks) = (found.spec.source, &mut self.disks);
        let [has_source, has_target] = [source, found.spec.target].map(|it| !self.hosts.is_out(it));
        match found.stage {
            MoveStage::Copying | MoveStage::Finishing if has_target => {
                // Time passes between a pass and its report.
                let is_copied = disks.copies.get(&found.id).is_some_and(|it| it.1 == found.stage);
                if !is_copied && has_source {
                    let last = disks.volumes.get(&source).map(|(last, _)| *last);
                    disks.copies.insert(found.id, (last, found.stage));
                }
                is_copied
            }
            MoveStage::Switched if has_target => {
                self.take_in();
                true
            }
            MoveStage::Arrived if has_source => {
                disks.volumes.retain(|node, (_, generation)| {
                    *node != source || *generation > found.generation
                });
                true
            }
            _ => false,
        }
    }

    fn take_in(&mut self) {
        if let Some(found) = self.state.moves().find(|it| it.stage == MoveStage::Switched)
            && let Some((Some(last), _)) = self.disks.copies.remove(&found.id)
        {
            self.disks.volumes.insert(found.spec.target, (last, found.generation));
        }
    }

    /// Returns whether a move may stop the task, because its target has most of the data.
    pub(super) fn is_copied(&self, task: &Task) -> bool {
        let found = self.state.move_of(VOLUME).filter(|it| it.stage == MoveStage::Stopping);
        !task.container.mounts.is_empty()
            && found.is_some_and(|it| self.disks.copies.contains_key(&it.id))
    }

    /// The database has one writer, which never finds an empty or older volume.
    pub(super) fn check_volumes(&mut self) {
        self.take_in();
        let containers = self.hosts.containers.values();
        let writers: Vec<_> = containers
            .filter(|it| it.is_running() && !it.task.container.mounts.is_empty())
            .map(|it| Arc::clone(&it.task))
            .collect();
        let Some((writer, node)) = writers.first().and_then(|it| Some((it, it.node?))) else {
            return;
        };
        if self.disks.writes == 0 && (writers.len() > 1 || !self.is_seen_serving(writer)) {
            return;
        }
        if let Some(second) = writers.get(1) {
            return self.violated(format!("{} runs beside {}", describe(writer), describe(second)));
        }
        let (last, _) = self.disks.volumes.entry(node).or_default();
        if *last < self.disks.writes {
            let how = if *last == 0 { "an empty" } else { "an older" };
            return self.violated(format!("{} runs on {how} volume", describe(writer)));
        }
        self.disks.writes += 1;
        *last = self.disks.writes;
    }

    /// After a move has stopped the database and failed, it starts again on a source that answers.
    pub(super) fn check_return(&mut self) {
        let last = self.state.moves().max_by_key(|it| it.meta.created);
        let Some(failed) = last.filter(|it| it.stage == MoveStage::Failed && it.stopped.is_some())
        else {
            return;
        };
        let own = || self.state.tasks().filter(|task| !task.container.mounts.is_empty());
        let waiting =
            own().find_map(|task| task.stuck.clone().filter(|_| task.start_at <= self.now));
        if self.state.node(failed.spec.source).is_some_and(|node| node.in_touch())
            && own().all(|task| !task.is_ready() && task.ran_since < failed.stopped)
            && let Some(stuck) = waiting
        {
            self.violated(format!("the database waits after a failed move: {}", stuck.reason));
        }
    }
}
