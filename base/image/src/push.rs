//! Pushing of images from the store to a registry.

mod compress;
mod known;
mod progress;

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use tokio::{sync::mpsc, task::spawn_blocking};

use self::known::{KnownBlob, OriginalManifest};
pub use self::progress::{PushEvent, PushState};
use crate::{
    digest::Digest,
    manifest::{
        DOCKER_CONFIG, DOCKER_LAYER, DOCKER_MANIFEST, Descriptor, Manifest, OCI_CONFIG, OCI_LAYER,
        OCI_MANIFEST,
    },
    registry::{self, Mount, Repository, Upload},
    store::{self, Store},
};

/// Layers compressed and uploaded in parallel.
const PARALLEL_LAYERS: usize = 2;
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("cannot push a digest reference: give a tag")]
    NoTag,
    #[error(transparent)]
    Registry(#[from] registry::Error),
    #[error(transparent)]
    Store(#[from] store::Error),
    #[error("cannot encode the manifest: {0}")]
    Manifest(#[from] serde_json::Error),
    #[error("the image store failed unexpectedly")]
    Panicked,
}

/// Manifest that was written to the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pushed {
    pub digest: Digest,
    /// Length of the manifest in bytes.
    pub size: usize,
}

/// Pushes an image under the repository's name and tag. Layers that the registry already has are
/// not sent.
pub async fn push(
    repository: &Repository,
    store: &Arc<Store>,
    id: &Digest,
    progress: &(dyn Fn(PushEvent) + Send + Sync),
) -> Result<Pushed, Error> {
    let name = repository.name();
    let tag = name.tag.as_deref().filter(|_| name.digest.is_none()).ok_or(Error::NoTag)?;
    let image = store.image(id)?;
    let _hold = store.hold(&image.layers);
    let original = known::original(repository, store, &image).await?;
    let (from, wanted, to) = (store.clone(), image.clone(), name.clone());
    let known = spawn_blocking(move || known::blobs(&from, &wanted, &to));
    let mut known = known.await.map_err(|_| Error::Panicked)?;
    for (layer, blob) in image.layers.iter().zip(original.iter().flat_map(|o| &o.manifest.layers)) {
        let from = known.remove(layer).filter(|known| known.blob == *blob).and_then(|k| k.from);
        known.insert(*layer, KnownBlob { blob: blob.clone(), from });
    }

    let mut layers: Vec<Digest> = Vec::new();
    for layer in &image.layers {
        if !layers.contains(layer) {
            progress(PushEvent { layer: *layer, state: PushState::Preparing });
            layers.push(*layer);
        }
    }
    let work = Work { repository, store, progress };
    let sending: Vec<_> = layers.iter().map(|layer| work.layer(*layer, known.get(layer))).collect();
    let sent: HashMap<Digest, Descriptor> =
        stream::iter(sending).buffer_unordered(PARALLEL_LAYERS).try_collect().await?;

    let config: Bytes = store.config_bytes(id)?.into();
    if !repository.has_blob(id).await? {
        repository.upload().await?.finish(id, config.clone()).await?;
    }
    let layers: Vec<Descriptor> =
        image.layers.iter().filter_map(|layer| sent.get(layer)).cloned().collect();
    let size = config.len() as u64;
    let (media_type, manifest) = match original.filter(|old| old.manifest.layers == layers) {
        // The original bytes keep the digest the same in all registries.
        Some(OriginalManifest { bytes, manifest }) => {
            (manifest.media_type.unwrap_or_else(|| OCI_MANIFEST.to_owned()), bytes)
        }
        None => {
            let config = Descriptor::new(OCI_CONFIG, *id, size);
            let layers = layers.iter().map(as_oci).collect();
            (OCI_MANIFEST.to_owned(), encode(OCI_MANIFEST, config, layers)?)
        }
    };
    let mut manifest = Bytes::from(manifest);
    let mut result = repository.put_manifest(tag, &media_type, manifest.clone()).await;
    // Older registries know only Docker's format, which Docker itself pushes.
    if matches!(&result, Err(registry::Error::Status { status, .. }) if matches!(status.as_u16(), 400 | 415))
        && media_type == OCI_MANIFEST
        && layers.iter().all(|layer| layer.media_type.ends_with("gzip"))
    {
        let as_docker = |blob: &Descriptor| Descriptor::new(DOCKER_LAYER, blob.digest, blob.size);
        let config = Descriptor::new(DOCKER_CONFIG, *id, size);
        manifest = encode(DOCKER_MANIFEST, config, layers.iter().map(as_docker).collect())?.into();
        result = repository.put_manifest(tag, DOCKER_MANIFEST, manifest.clone()).await;
    }
    result?;
    let pushed = Pushed { digest: Digest::of(&manifest), size: manifest.len() };
    store.tag(&name.with_digest(pushed.digest), id)?;
    Ok(pushed)
}

fn encode(media_type: &str, config: Descriptor, layers: Vec<Descriptor>) -> Result<Vec<u8>, Error> {
    let media_type = Some(media_type.to_owned());
    Ok(serde_json::to_vec(&Manifest { schema_version: 2, media_type, config, layers })?)
}

/// Returns the layer's descriptor with a media type for OCI manifests.
fn as_oci(layer: &Descriptor) -> Descriptor {
    let media_type = match layer.media_type.rsplit(['.', '+']).next() {
        Some("tar") => OCI_LAYER.to_owned(),
        Some("zstd") => format!("{OCI_LAYER}+zstd"),
        _ => gzipped(),
    };
    Descriptor { media_type, ..layer.clone() }
}

fn gzipped() -> String {
    format!("{OCI_LAYER}+gzip")
}

struct Work<'a> {
    repository: &'a Repository,
    store: &'a Arc<Store>,
    progress: &'a (dyn Fn(PushEvent) + Send + Sync),
}

impl Work<'_> {
    /// Ensures that the registry has a layer, and returns the descriptor of its blob.
    async fn layer(
        &self,
        layer: Digest,
        known: Option<&KnownBlob>,
    ) -> Result<(Digest, Descriptor), Error> {
        let report = |state| (self.progress)(PushEvent { layer, state });
        let mut upload = None;
        if let Some(KnownBlob { blob, from }) = known {
            if self.repository.has_blob(&blob.digest).await? {
                report(PushState::LayerExists);
                return Ok((layer, blob.clone()));
            }
            if let Some(from) = from {
                match self.repository.mount(&blob.digest, from).await {
                    Mount::Done => {
                        report(PushState::Mounted);
                        return Ok((layer, blob.clone()));
                    }
                    Mount::Refused(started) => upload = started,
                }
            }
        }
        for attempt in 1.. {
            let upload = match upload.take() {
                Some(upload) => upload,
                None => self.repository.upload().await?,
            };
            match self.send(layer, upload).await {
                Ok(blob) => {
                    report(PushState::Pushed);
                    return Ok((layer, blob));
                }
                Err(Error::Registry(error))
                    if self.repository.retries_upload(&error, attempt).await => {}
                Err(error) => return Err(error),
            }
        }
        unreachable!("the last attempt returns")
    }

    async fn send(&self, layer: Digest, mut upload: Upload<'_>) -> Result<Descriptor, Error> {
        let total = self.store.layer(&layer)?.archive_size;
        let done = Arc::new(AtomicU64::new(0));
        let (to, from) = mpsc::channel(8);
        let (store, counter) = (self.store.clone(), done.clone());
        let compressing = spawn_blocking(move || compress::compress(&store, &layer, to, counter));
        let sent = {
            let mut sending = std::pin::pin!(upload.send(from));
            loop {
                let current = done.load(Ordering::Relaxed);
                let state = PushState::Pushing { current, total };
                (self.progress)(PushEvent { layer, state });
                if let Ok(sent) = tokio::time::timeout(REPORT_INTERVAL, &mut sending).await {
                    break sent;
                }
            }
        };
        match (sent, compressing.await.map_err(|_| Error::Panicked)?) {
            // A damaged layer is the cause of the failed upload, not its effect.
            (_, Err(error @ store::Error::Damaged { .. })) => Err(error.into()),
            (Err(error), _) => Err(error.into()),
            (Ok(()), Err(error)) => Err(error.into()),
            (Ok(()), Ok((digest, size))) => {
                upload.finish(&digest, Bytes::new()).await?;
                Ok(Descriptor::new(&gzipped(), digest, size))
            }
        }
    }
}
