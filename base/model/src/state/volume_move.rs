//! Moves of volumes, and the one step in which the volumes change their node.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    State,
    difference::{Pair, of_maps},
    not_found,
};
use crate::{
    command::Applied,
    id::{MoveId, NodeId},
    object::{
        Meta, MoveProgress, MoveSpec, MoveStage, Task, VolumeBinding, VolumeMark, VolumeMove,
        VolumeStage,
    },
    rejected::Rejected,
};

const ERROR_MAX: usize = 1_000;

impl State {
    /// Returns the moves that go on, and those that have ended recently.
    pub fn moves(&self) -> impl Iterator<Item = &Arc<VolumeMove>> {
        self.moves.values()
    }

    pub fn volume_move(&self, id: MoveId) -> Option<&Arc<VolumeMove>> {
        self.moves.get(&id)
    }

    /// Returns the move with which a volume is on its way.
    pub fn move_of(&self, volume: &str) -> Option<&Arc<VolumeMove>> {
        self.moves()
            .find(|it| it.stage < MoveStage::Arrived && it.spec.volumes.contains_key(volume))
    }

    /// Like [`Self::move_of`], for one of the volumes of a name.
    pub fn move_from(&self, volume: &VolumeBinding) -> Option<&Arc<VolumeMove>> {
        self.move_of(&volume.name).filter(|it| it.spec.source == volume.node)
    }

    /// Returns the failed attempts to take a volume from the node that it is bound to.
    pub fn failed_moves<'a>(
        &'a self,
        volume: &'a str,
        node: NodeId,
    ) -> impl Iterator<Item = &'a Arc<VolumeMove>> {
        let bound = self.binding_on(volume, node).map(|binding| binding.mark.generation);
        self.moves().filter(move |it| {
            it.stage == MoveStage::Failed
                && it.spec.source == node
                && it.spec.volumes.get(volume).is_some_and(|mark| Some(mark.generation) == bound)
        })
    }

    pub fn changed_moves<'a>(&'a self, next: &'a Self) -> Vec<Pair<'a, VolumeMove>> {
        of_maps(&self.moves, &next.moves)
    }

    /// Returns whether a move waits for the end of the task.
    pub(super) fn holds_up_move(&self, task: &Task) -> bool {
        self.moves().any(|it| {
            it.stage == MoveStage::Stopping
                && task.node == Some(it.spec.source)
                && it.spec.services.contains(&task.service)
        })
    }

    pub(super) fn start_move(&mut self, id: MoveId, spec: &MoveSpec) -> Result<Applied, Rejected> {
        self.node(spec.target).ok_or_else(|| not_found("node", spec.target))?;
        let is_taken = spec.volumes.keys().any(|name| self.move_of(name).is_some());
        if is_taken || self.moves.contains_key(&id) {
            return Err(refusal(spec, "start", "another one is going on".to_owned()));
        }
        if spec.source == spec.target || !self.is_at_source(spec) {
            return Err(refusal(spec, "start", "the binding has changed".to_owned()));
        }
        let later = spec.volumes.values().map(|mark| mark.generation + 1);
        let started = VolumeMove {
            id,
            meta: Meta::new(self.now),
            spec: spec.clone(),
            generation: later.fold(self.revision, u64::max),
            stage: MoveStage::Copying,
            progress: MoveProgress::default(),
            stopped: None,
            error: String::new(),
            delays: false,
        };
        self.moves.insert_mut(id, Arc::new(started));
        Ok(Applied::of(id))
    }

    fn is_at_source(&self, spec: &MoveSpec) -> bool {
        spec.volumes.iter().all(|(name, mark)| {
            self.binding_on(name, spec.source)
                .is_some_and(|it| it.mark.generation == mark.generation)
        })
    }

    pub(super) fn advance_move(&mut self, id: MoveId, to: MoveStage) -> Result<Applied, Rejected> {
        let found = self.move_in(id, "go on", |stage| stage.next() == Some(to))?;
        let now = self.now;
        self.change_move(&found, |it| {
            it.stage = to;
            it.stopped = it.stopped.or((to == MoveStage::Stopping).then_some(now));
        });
        if to == MoveStage::Switched {
            for name in found.spec.volumes.keys() {
                let volume = self.binding_on(name, found.spec.source).cloned();
                let volume = volume.ok_or_else(|| not_found("volume", name))?;
                let mark = VolumeMark {
                    generation: found.generation,
                    stage: VolumeStage::Marked,
                    ..volume.mark
                };
                self.forget_copies(name, &[found.spec.source].into());
                self.set_binding(name, found.spec.target, mark, &BTreeSet::new(), &volume.claims)?;
            }
        }
        Ok(Applied::of(id))
    }

    pub(super) fn note_move(&mut self, id: MoveId, now: MoveProgress) -> Result<Applied, Rejected> {
        let found = self.move_in(id, "go on", MoveStage::is_undecided)?;
        self.change_move(&found, |it| it.progress = now);
        Ok(Applied::of(id))
    }

    pub(super) fn fail_move(&mut self, id: MoveId, error: &str) -> Result<Applied, Rejected> {
        let found = self.move_in(id, "be cancelled", MoveStage::is_undecided)?;
        self.end_move(&found, error);
        Ok(Applied::of(id))
    }

    pub(super) fn forget_move(&mut self, id: MoveId) -> Result<Applied, Rejected> {
        self.move_in(id, "be deleted", |stage| !stage.is_undecided())?;
        self.moves.remove_mut(&id);
        Ok(Applied::of(id))
    }

    /// Ends the moves of a volume whose binding is replaced. A source that still has its copy keeps
    /// it, because it may be the only one.
    pub(super) fn end_moves_of(&mut self, volume: &VolumeBinding) {
        let name = &volume.name;
        let own = self.moves().filter(|it| {
            let id = it.spec.volumes.get(name).map(|mark| mark.id);
            id.is_some_and(|id| !id.is_known() || id == volume.mark.id)
        });
        for found in own.filter(|it| !it.stage.is_final()).cloned().collect::<Vec<_>>() {
            self.end_move(&found, &format!("the binding of volume {name} has changed"));
        }
    }

    /// Lets the drain of a node try its failed moves again at once.
    pub(super) fn retry_moves_from(&mut self, node: NodeId) {
        let delaying = self.moves().filter(|it| it.delays && it.spec.source == node);
        for found in delaying.cloned().collect::<Vec<_>>() {
            let next = VolumeMove { delays: false, ..VolumeMove::clone(&found) };
            self.moves.insert_mut(found.id, Arc::new(next));
        }
    }

    fn end_move(&mut self, found: &VolumeMove, error: &str) {
        self.change_move(found, |it| match it.stage.is_undecided() {
            true => {
                (it.stage, it.delays) = (MoveStage::Failed, true);
                it.error = error.chars().take(ERROR_MAX).collect();
            }
            false => it.stage = MoveStage::Done,
        });
    }

    /// Returns a move whose stage allows an action.
    fn move_in(
        &self,
        id: MoveId,
        action: &str,
        allows: impl Fn(MoveStage) -> bool,
    ) -> Result<Arc<VolumeMove>, Rejected> {
        let found = self.volume_move(id).ok_or_else(|| not_found("move", id))?;
        match allows(found.stage) {
            true => Ok(Arc::clone(found)),
            false => {
                Err(refusal(&found.spec, action, format!("its state is {}", found.stage.word())))
            }
        }
    }

    fn change_move(&mut self, found: &VolumeMove, change: impl FnOnce(&mut VolumeMove)) {
        let mut next = found.clone();
        change(&mut next);
        next.meta.touch(self.now);
        self.moves.insert_mut(found.id, Arc::new(next));
    }
}

fn refusal(spec: &MoveSpec, action: &str, why: String) -> Rejected {
    let names = Vec::from_iter(spec.volumes.keys().map(String::as_str)).join(", ");
    let what = format!("the move of {names} cannot {action}");
    Rejected::Forbidden { what, why, hint: "weft volume moves".to_owned() }
}
