//! What the source and the target of a move know about it.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{Assignments, Item, Key};
use crate::{
    id::{MoveId, NodeId},
    object::{MoveSpec, MoveStage, Task, VolumeMove},
    schema::is_default,
    spec::{ContainerSpec, Missing, Mount},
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
    /// See [`State::host_paths`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub paths: BTreeMap<String, String>,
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
                paths: if pulls { self.host_paths(&found.spec) } else { BTreeMap::new() },
            };
            items.insert(Key::Move(found.id), Item::Move(Arc::new(item)));
        }
    }

    /// Returns the paths without which the services of a move do not start on its target, each with
    /// the name of a service.
    pub fn host_paths(&self, spec: &MoveSpec) -> BTreeMap<String, String> {
        let mut paths = BTreeMap::new();
        for service in spec.services.iter().filter_map(|id| self.service(*id)) {
            let container = &service.spec.container;
            let devices = container.devices.iter().filter_map(|it| it.split(':').next());
            let sources = container.mounts.iter().filter_map(|mount| match mount {
                Mount::Bind { source, missing: Missing::Refuse, .. } => Some(source),
                Mount::Volume { options, driver, .. } if driver.is_empty() => {
                    // Two slashes begin the name of an SMB share.
                    options.get("device").filter(|device| !device.starts_with("//"))
                }
                _ => None,
            });
            let all = sources.map(String::as_str).chain(devices);
            let literal = all.filter(|path| path.starts_with('/') && !path.contains("{{"));
            paths.extend(literal.map(|path| (path.to_owned(), service.spec.name.clone())));
        }
        paths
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
