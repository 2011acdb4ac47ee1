//! Sources of a pinned image. Each blob comes from the first that has it: the nodes that got a
//! task with the image earlier, any other node, the registry.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use futures::TryStreamExt as _;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use weft_image::{
    auth::Credentials,
    digest::Digest,
    manifest::Manifest,
    name::ImageName,
    platform::Platform,
    pull::{self, Fetch, LayerEvent, LayerState},
    registry::Repository,
};
use weft_model::Task;

use super::{
    Error, Images,
    cluster::{Cluster, Peer},
    credentials_of,
};

pub(super) struct Sources<'a> {
    images: &'a Images,
    image: &'a str,
    /// The name with the pinned digest; `None` if the image is in no registry.
    pub name: Option<ImageName>,
    pub credentials: Option<Credentials>,
    /// `None` if no manager answers.
    cluster: Option<Arc<Cluster>>,
    ancestors: Vec<Peer>,
    /// Addresses of nodes that have failed during this pull.
    failed: Mutex<BTreeSet<String>>,
    registry: OnceCell<(Repository, Manifest)>,
}

/// Blobs to get. They are searched together, and only if the ancestors fail, because a search
/// calls every node.
pub(super) struct Wanted {
    image: Digest,
    blobs: Vec<Digest>,
    holders: OnceCell<Vec<Peer>>,
}

impl Wanted {
    pub(super) fn new(image: Digest, blobs: Vec<Digest>) -> Self {
        Self { image, blobs, holders: OnceCell::new() }
    }
}

impl<'a> Sources<'a> {
    /// Asks the managers for the sources of a task's image.
    pub(super) async fn of(images: &'a Images, task: &'a Task) -> Self {
        let spec = &task.container;
        let name = ImageName::parse(&spec.image).ok();
        let digest = spec.image_pin.as_ref().and_then(|pin| pin.digest.parse().ok());
        let mut sources = Self {
            images,
            image: &spec.image,
            name: name.as_ref().zip(digest).map(|(name, digest)| name.with_digest(digest)),
            credentials: None,
            cluster: None,
            ancestors: Vec::new(),
            failed: Mutex::default(),
            registry: OnceCell::new(),
        };
        let Some(cluster) = images.cluster() else { return sources };
        match cluster.sources(task.id).await {
            Ok(answer) => {
                let given_for = ImageName::parse(&answer.credentials_image).ok();
                if given_for.zip(name).is_some_and(|(given, name)| given.host == name.host) {
                    sources.credentials = answer.credentials.and_then(credentials_of);
                }
                sources.ancestors = cluster.peers(answer.peers);
                sources.cluster = Some(cluster);
            }
            Err(error) => {
                tracing::warn!(image = spec.image, %error, "failed to get the sources of an image");
            }
        }
        sources
    }

    pub(super) async fn config(&self, id: Digest) -> Result<Bytes, Error> {
        let wanted = Wanted::new(id, vec![id]);
        while let Some(peer) = self.next_peer(&wanted, id).await {
            match peer.config(id).await {
                Ok(config) => return Ok(config),
                Err(error) => self.give_up(peer, &error),
            }
        }
        let (repository, manifest) = self.registry(id).await?;
        Ok(repository.config(&manifest.config).await?)
    }

    /// Gets the layer at a position of the image into the store.
    pub(super) async fn layer(
        &self,
        wanted: &Wanted,
        (position, diff_id): (usize, Digest),
        report: &(dyn Fn(LayerState) + Send + Sync),
    ) -> Result<(), Error> {
        let store = &self.images.store;
        let mut failure = None;
        while let Some(peer) = self.next_peer(wanted, diff_id).await {
            let copy = async {
                let pieces = peer.read(wanted.image, diff_id).await?.map_ok(|part| {
                    report(LayerState::Downloading { current: part.current, total: part.total });
                    Bytes::from(part.data)
                });
                pull::unpack(store, diff_id, pieces).await
            };
            let Err(error) = copy.await else { return Ok(()) };
            if error.is_disk_full() {
                return Err(error);
            }
            self.give_up(peer, &error);
            // A failure to unpack says more than a missing registry.
            failure = Some(error).filter(|error| matches!(error, Error::Pull(_))).or(failure);
        }
        let registry = self.registry(wanted.image).await;
        let (repository, manifest) = registry.map_err(|error| failure.unwrap_or(error))?;
        let layer = manifest.layers.get(position).ok_or_else(|| self.no_source())?;
        let progress = &|event: LayerEvent| report(event.state);
        Ok(Fetch { repository, store, progress, layer, diff_id }.run().await?)
    }

    async fn next_peer<'b>(&'b self, wanted: &'b Wanted, blob: Digest) -> Option<&'b Peer> {
        let works = |peer: &Peer| !self.failed.lock().contains(&peer.address);
        if let Some(peer) = self.ancestors.iter().find(|peer| works(peer)) {
            return Some(peer);
        }
        let cluster = self.cluster.as_ref()?;
        let search = || async {
            cluster.search(&wanted.blobs).await.unwrap_or_else(|error| {
                tracing::warn!(image = self.image, %error, "failed to search the nodes for an image");
                Vec::new()
            })
        };
        let holders = wanted.holders.get_or_init(search).await;
        holders.iter().find(|peer| works(peer) && peer.blobs.contains(&blob.to_string()))
    }

    fn give_up(&self, peer: &Peer, error: &Error) {
        tracing::info!(image = self.image, node = peer.address, %error, "failed to copy an image from a node");
        self.failed.lock().insert(peer.address.clone());
    }

    /// Reads the manifest from the registry, once.
    async fn registry(&self, id: Digest) -> Result<&(Repository, Manifest), Error> {
        let name = self.name.as_ref().ok_or_else(|| self.no_source())?;
        let open = |credentials| async move {
            let repository = self.images.client.repository(name, credentials)?;
            let (_, _, manifest) = pull::find(&repository, &Platform::host()).await?;
            if manifest.config.digest != id {
                return Err(self.no_source());
            }
            Ok((repository, manifest))
        };
        let open = || self.images.with_credentials(name, self.credentials.clone(), open);
        self.registry.get_or_try_init(open).await
    }

    fn no_source(&self) -> Error {
        Error::NoSource(self.image.to_owned())
    }
}
