//! Images and volumes that the containers of this node use.

use std::collections::{BTreeMap, BTreeSet};

use weft_image::digest::Digest;
use weft_model::{State, spec::Mount};
use weft_worker_runtime::{Error, Image, Runtime, labels};

/// Use by one container.
#[derive(Clone, Debug, Default)]
pub struct Use {
    pub container: String,
    pub name: String,
    pub service: Option<String>,
    image: Option<Digest>,
    volumes: BTreeSet<String>,
}

/// Use by all containers, also by stopped ones.
#[derive(Clone, Debug, Default)]
pub struct Usage(BTreeMap<String, Use>);

impl Usage {
    /// Collects the containers of the runtime, and those of the node's own state, which may never have
    /// been started.
    pub async fn collect(runtime: &dyn Runtime, state: Option<&State>) -> Result<Self, Error> {
        let mut all = BTreeMap::new();
        for config in runtime.configs().await? {
            let image = match &config.image {
                Image::Layers { id, .. } => id.parse().ok(),
                Image::Rootfs(_) => None,
            };
            let (container, volumes) = (config.id.to_string(), volumes(&config.spec.mounts));
            let service = config.spec.labels.get(labels::SERVICE_NAME).cloned();
            let one =
                Use { container: container.clone(), name: config.name, service, image, volumes };
            all.insert(container, one);
        }
        for container in state.into_iter().flat_map(State::containers) {
            let (id, spec) = (container.id.to_string(), &container.spec);
            let one = Use {
                container: id.clone(),
                name: spec.name.clone(),
                service: None,
                image: spec.container.image_id.parse().ok(),
                volumes: volumes(&spec.container.mounts),
            };
            all.insert(id, one);
        }
        Ok(Self(all))
    }

    pub fn images(&self) -> BTreeSet<Digest> {
        self.0.values().filter_map(|one| one.image).collect()
    }

    pub fn of_image(&self, id: &Digest) -> usize {
        self.0.values().filter(|one| one.image.as_ref() == Some(id)).count()
    }

    pub fn of_volume<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Use> {
        self.0.values().filter(move |one| one.volumes.contains(name))
    }
}

fn volumes(mounts: &[Mount]) -> BTreeSet<String> {
    let name = |mount: &Mount| match mount {
        Mount::Volume { name, .. } => Some(name.clone()),
        Mount::Bind { .. } | Mount::Tmpfs { .. } => None,
    };
    mounts.iter().filter_map(name).collect()
}
