//! What the source and the target of a move know about it.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{Assignments, Item, Key};
use crate::{
    id::{MoveId, NodeId},
    object::{MoveSpec, MoveStage, Task, VolumeMove},
    spec::ContainerSpec,
    state::State,
};

/// A move of volumes from or to the receiving node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveItem {
    pub spec: MoveSpec,
    /// See [`VolumeMove::generation`].
    pub generation: u64,
    pub stage: MoveStage,
    /// Address of the source, unless that was removed.
    pub address: Option<SocketAddr>,
    /// One task for each image that the target will need. Its container names only the image.
    pub images: Vec<Task>,
}

impl Assignments {
    pub fn moves(&self) -> impl Iterator<Item = (MoveId, &Arc<MoveItem>)> {
        let [first, last] = [0, u8::MAX].map(|byte| Key::Move(MoveId::from_bytes([byte; 32])));
        self.items.others().range(first..=last).filter_map(|entry| match entry {
            (Key::Move(id), Item::Move(item)) => Some((*id, item)),
            _ => None,
        })
    }
}

impl State {
    /// Returns whether a move is bringing the volumes of the task's service to a node.
    pub fn is_moving_to(&self, task: &Task, node: NodeId) -> bool {
        let mut moves = self.moves().filter(|it| it.stage.is_undecided());
        moves.any(|it| it.spec.target == node && it.spec.services.contains(&task.service))
    }

    pub(super) fn add_moves(&self, node: NodeId, items: &mut BTreeMap<Key, Item>) {
        let own = self.moves().filter(|it| [it.spec.source, it.spec.target].contains(&node));
        for found in own.filter(|it| !it.stage.is_final()) {
            let pulls = found.spec.target == node && found.stage < MoveStage::Stopping;
            let item = MoveItem {
                spec: found.spec.clone(),
                generation: found.generation,
                stage: found.stage,
                address: self.node(found.spec.source).map(|source| source.description.address),
                images: if pulls { self.images_of(found) } else { Vec::new() },
            };
            items.insert(Key::Move(found.id), Item::Move(Arc::new(item)));
        }
    }

    fn images_of(&self, found: &VolumeMove) -> Vec<Task> {
        let tasks = found.spec.services.iter().flat_map(|service| self.tasks_of(*service));
        let mut images: Vec<Task> = Vec::new();
        for task in
            tasks.filter(|it| it.is_live() && it.node.is_none_or(|node| node == found.spec.source))
        {
            let container = Arc::new(ContainerSpec {
                by_name: task.container.by_name,
                image_id: task.container.image_id.clone(),
                image_pin: task.container.image_pin.clone(),
                // A spec without a program cannot be merged with every image.
                ..ContainerSpec::new(&task.container.image, &["true"])
            });
            if images.iter().all(|known| known.container != container) {
                images.push(Task { container, ..Task::clone(task) });
            }
        }
        images
    }
}
