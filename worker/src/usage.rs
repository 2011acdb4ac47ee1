//! Images and volumes that the containers of this node use.

use std::collections::{BTreeMap, BTreeSet};

use weft_image::digest::Digest;
use weft_model::{State, spec::Mount};
use weft_worker_runtime::{Error, Image, Runtime};

use crate::context::Context;

/// Use by one container.
#[derive(Clone, Debug, Default)]
pub struct Use {
    pub container: String,
    pub name: String,
    image: Option<Digest>,
    volumes: BTreeSet<String>,
}

/// Use by all containers, also by stopped ones.
#[derive(Clone, Debug, Default)]
pub struct Usage(BTreeMap<String, Use>);

impl Usage {
    /// Collects the containers of the runtime, and those of the node's own state, which may never have
    /// been started.
    ///
    /// # Errors
    /// If the containers cannot be listed.
    pub async fn collect(runtime: &dyn Runtime, state: Option<&State>) -> Result<Self, Error> {
        let mut all = BTreeMap::new();
        for found in runtime.list().await? {
            let Some(config) = found.config else { continue };
            let image = match &config.image {
                Image::Layers { id, .. } => id.parse().ok(),
                Image::Rootfs(_) => None,
            };
            let (container, volumes) = (found.id.to_string(), volumes(&config.spec.mounts));
            let one = Use { container: container.clone(), name: config.name, image, volumes };
            all.insert(container, one);
        }
        for container in state.into_iter().flat_map(State::containers) {
            let (id, spec) = (container.id.to_string(), &container.spec);
            let one = Use {
                container: id.clone(),
                name: spec.name.clone(),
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

/// Removes the anonymous volumes of a container that is gone, or is about to be. Others may use them,
/// too; then they are kept.
pub(crate) async fn remove_volumes(
    context: &Context,
    state: Option<&State>,
    container: &str,
    names: Vec<String>,
) {
    if names.is_empty() {
        return;
    }
    let usage = match Usage::collect(&*context.runtime, state).await {
        Ok(usage) => usage,
        Err(error) => {
            return tracing::warn!(container, %error, "failed to remove the container's anonymous volumes");
        }
    };
    let unused = |name: &String| usage.of_volume(name).all(|one| one.container == container);
    let names: Vec<String> = names.into_iter().filter(unused).collect();
    for name in names {
        let (volumes, locked) = (context.volumes.clone(), name.clone());
        // The task can only fail by a panic, which was logged.
        let Ok(volume) = tokio::task::spawn_blocking(move || volumes.lock(&locked)).await else {
            continue;
        };
        let removed = match volume {
            Ok(Some(volume)) => context.volume_drivers.remove(volume, false).await.map(drop),
            missing => missing.map(drop).map_err(Into::into),
        };
        if let Err(error) = removed {
            tracing::warn!(volume = name, %error, "failed to remove the anonymous volume");
        }
    }
}
