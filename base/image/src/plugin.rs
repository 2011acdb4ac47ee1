//! Downloads of Docker's managed plugins: a manifest whose config is the plugin's `config.json`.
//!
//! The diff IDs in that config are not used. Since version 20.10, Docker writes the digests of the
//! compressed layers there.

use std::{
    fs,
    io::Seek as _,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use bytes::Bytes;
use serde_json::json;
use tokio::io::AsyncWriteExt as _;

use crate::{
    digest::Digest,
    manifest::Descriptor,
    platform::Platform,
    pull::{self, Error, LayerEvent, LayerState, REPORT_INTERVAL},
    registry::Repository,
    store::{self, NewImage, Store},
};

/// A plugin in a registry.
pub struct Remote {
    repository: Repository,
    layers: Vec<Descriptor>,
    /// Digest that the name refers to.
    pub digest: Digest,
    pub config: Bytes,
}

impl Remote {
    /// Reads the manifest and the config. Returns `None` if the name is that of an image.
    pub async fn find(repository: Repository) -> Result<Option<Self>, Error> {
        let repository = repository.of_plugin();
        let (digest, _, manifest) = pull::find(&repository, &Platform::host()).await?;
        if manifest.config.media_type != crate::manifest::PLUGIN_CONFIG {
            return Ok(None);
        }
        let config = repository.config(&manifest.config).await?;
        Ok(Some(Self { repository, layers: manifest.layers, digest, config }))
    }

    /// Adds the root file system to the store as an image without a name, syncs it, and returns its
    /// ID. Images with different `marks` have different IDs. Archives are kept in `scratch` until
    /// they are unpacked.
    pub async fn download(
        &self,
        store: &Arc<Store>,
        scratch: &Path,
        mark: String,
        progress: &(dyn Fn(LayerEvent) + Send + Sync),
    ) -> Result<Digest, Error> {
        let mut archives = Vec::new();
        for layer in &self.layers {
            archives.push(self.fetch(layer, scratch, progress).await?);
        }
        let store = Arc::clone(store);
        let unpack = tokio::task::spawn_blocking(move || commit(&store, archives, &mark));
        let id = unpack.await.map_err(|_| Error::Panicked)??;
        for layer in &self.layers {
            progress(LayerEvent { layer: layer.digest, state: LayerState::PullComplete });
        }
        Ok(id)
    }

    /// Downloads a layer into a file without a name.
    async fn fetch(
        &self,
        layer: &Descriptor,
        scratch: &Path,
        progress: &(dyn Fn(LayerEvent) + Send + Sync),
    ) -> Result<fs::File, Error> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let report = |state| progress(LayerEvent { layer: layer.digest, state });
        report(LayerState::PullingFsLayer);
        let path = scratch.join(format!(".download-{}", NEXT.fetch_add(1, Ordering::Relaxed)));
        let failed = |source| store::Error::io("write", &path)(source);
        let file =
            fs::File::options().read(true).write(true).create(true).truncate(true).open(&path);
        let mut file = tokio::fs::File::from_std(file.map_err(failed)?);
        fs::remove_file(&path).map_err(failed)?;
        let (mut blob, mut current) = (self.repository.blob(layer), 0);
        let mut reported = Instant::now();
        while let Some(piece) = blob.next().await? {
            file.write_all(&piece).await.map_err(failed)?;
            current += piece.len() as u64;
            if reported.elapsed() >= REPORT_INTERVAL {
                reported = Instant::now();
                report(LayerState::Downloading { current, total: layer.size });
            }
        }
        file.flush().await.map_err(failed)?;
        let mut file = file.into_std().await;
        file.rewind().map_err(failed)?;
        report(LayerState::DownloadComplete);
        Ok(file)
    }
}

fn commit(store: &Store, archives: Vec<fs::File>, mark: &str) -> Result<Digest, store::Error> {
    let unpacked = archives.into_iter().map(|archive| store.unpack_unknown(archive));
    let held = unpacked.collect::<Result<Vec<_>, _>>()?;
    let diff_ids = Vec::from_iter(held.iter().map(|(diff_id, _)| diff_id));
    let config = json!({
        "architecture": Platform::host().architecture,
        "os": "linux",
        "comment": mark,
        "rootfs": { "type": "layers", "diff_ids": diff_ids },
    });
    let config = config.to_string();
    let id = store.commit(&NewImage { config: config.as_bytes(), manifest: None, names: &[] })?;
    store.sync()?;
    Ok(id)
}
