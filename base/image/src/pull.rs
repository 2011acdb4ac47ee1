//! Pulling of images. Layers are unpacked into the store while they are downloaded.

mod pipe;
mod progress;
mod resolve;
mod select;

use std::{
    collections::HashSet,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};

pub use self::{
    progress::{LayerEvent, LayerState},
    resolve::{Resolved, resolve},
    select::config,
    select::find,
};
use crate::{
    config::ImageConfig,
    digest::Digest,
    json,
    manifest::{Descriptor, ManifestError},
    platform::{Platform, PlatformError},
    registry::{self, Repository},
    store::{self, NewImage, Store},
};

/// Layers downloaded in parallel. More of them would only use more memory.
pub const PARALLEL_LAYERS: usize = 2;
/// Minimum time between two progress reports of a layer.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error(transparent)]
    Registry(#[from] registry::Error),
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    #[error(transparent)]
    Platform(#[from] PlatformError),
    #[error("invalid image config: {0}")]
    Config(#[source] serde_json::Error),
    #[error("invalid image: {layers} layers in the manifest, {diff_ids} in the config")]
    Layers { layers: usize, diff_ids: usize },
    #[error(transparent)]
    Store(#[from] store::Error),
    #[error("the image store failed unexpectedly")]
    Panicked,
}

/// An image that was pulled completely.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pulled {
    pub id: Digest,
    /// Digest that the name refers to in the registry: of a manifest, or of an index of several.
    pub digest: Digest,
    /// False if the store already had the image under this name.
    pub new: bool,
}

/// Pulls the repository's image for one platform. Dropping the future cancels the pull; complete
/// layers are kept for the next one.
pub async fn pull(
    repository: &Repository,
    store: &Arc<Store>,
    platform: &Platform,
    progress: &(dyn Fn(LayerEvent) + Send + Sync),
) -> Result<Pulled, Error> {
    let (digest, bytes, manifest) = find(repository, platform).await?;
    manifest.check_image()?;
    let config: Bytes = match store.config_bytes(&manifest.config.digest) {
        Ok(known) if Digest::of(&known) == manifest.config.digest => known.into(),
        _ => repository.config(&manifest.config).await?,
    };
    let parsed: ImageConfig = json::from_slice(&config).map_err(Error::Config)?;
    let diff_ids = parsed.rootfs.diff_ids;
    if diff_ids.len() != manifest.layers.len() {
        let (layers, diff_ids) = (manifest.layers.len(), diff_ids.len());
        return Err(Error::Layers { layers, diff_ids });
    }

    let hold = store.hold(&diff_ids);
    let mut seen = HashSet::new();
    let mut missing = Vec::new();
    for (layer, diff_id) in manifest.layers.iter().zip(diff_ids.iter().copied()) {
        if !seen.insert(diff_id) {
            continue;
        }
        let there = store.has_layer(&diff_id);
        let state = if there { LayerState::AlreadyExists } else { LayerState::PullingFsLayer };
        progress(LayerEvent { layer: layer.digest, state });
        if !there {
            missing.push(Fetch { repository, store, progress, layer, diff_id });
        }
    }
    for waiting in missing.iter().skip(PARALLEL_LAYERS) {
        waiting.report(LayerState::Waiting);
    }
    let fetches: Vec<_> = missing.into_iter().map(Fetch::run).collect();
    stream::iter(fetches).buffer_unordered(PARALLEL_LAYERS).try_collect::<()>().await?;

    let name = repository.name();
    let mut names = vec![name.with_digest(digest)];
    if name.digest.is_none() {
        names.push(name.clone());
    }
    let id = manifest.config.digest;
    let new = !names.iter().all(|name| store.resolve(&name.to_string()).is_ok_and(|is| is == id));
    let to = store.clone();
    let commit = move || {
        to.commit_pulled(&NewImage { config: &config, manifest: Some(&bytes), names: &names })
    };
    tokio::task::spawn_blocking(commit).await.map_err(|_| Error::Panicked)??;
    drop(hold);
    Ok(Pulled { id, digest, new })
}

pub struct Fetch<'a> {
    pub repository: &'a Repository,
    pub store: &'a Arc<Store>,
    pub progress: &'a (dyn Fn(LayerEvent) + Send + Sync),
    pub layer: &'a Descriptor,
    pub diff_id: Digest,
}

impl Fetch<'_> {
    fn report(&self, state: LayerState) {
        (self.progress)(LayerEvent { layer: self.layer.digest, state });
    }

    /// Downloads the layer into the store.
    pub async fn run(self) -> Result<(), Error> {
        let (mut current, total) = (0, self.layer.size);
        let mut reported: Option<Instant> = None;
        let pieces = stream::try_unfold(self.repository.blob(self.layer), |mut blob| async {
            let piece = blob.next().await?;
            if piece.is_none() {
                self.report(LayerState::DownloadComplete);
            }
            Ok::<_, Error>(piece.map(|piece| (piece, blob)))
        });
        let pieces = pieces.map_ok(|piece: Bytes| {
            current += piece.len() as u64;
            if reported.is_none_or(|last| last.elapsed() >= REPORT_INTERVAL) {
                reported = Some(Instant::now());
                self.report(LayerState::Downloading { current, total });
            }
            piece
        });
        unpack(self.store, self.diff_id, pieces.boxed()).await?;
        self.report(LayerState::PullComplete);
        Ok(())
    }
}

/// Unpacks a layer into the store while its archive arrives.
pub async fn unpack<E: From<Error>>(
    store: &Arc<Store>,
    diff_id: Digest,
    mut pieces: impl Stream<Item = Result<Bytes, E>> + Unpin,
) -> Result<(), E> {
    let (store, (to, from)) = (store.clone(), pipe::pipe());
    let unpacking = tokio::task::spawn_blocking(move || store.unpack(&diff_id, from));
    let download = async move {
        while let Some(piece) = pieces.next().await {
            if !to.send(piece?).await {
                // The layer cannot be unpacked.
                return Ok(());
            }
        }
        to.finish().await;
        Ok::<(), E>(())
    };
    let downloaded = download.await;
    // Wait also after a failed download, so that no partial layer is left on return.
    let unpacked = unpacking.await.map_err(|_| Error::Panicked)?;
    downloaded?;
    unpacked.map_err(Error::from)?;
    Ok(())
}
