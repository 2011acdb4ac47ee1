//! Images that a client sends layer by layer.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _};
use tonic::Status;
use weft_image::{
    config::ImageConfig,
    digest::Digest,
    name::ImageName,
    pull,
    store::{NewImage, Store},
};

use super::{Error, Images, reserve};

impl Images {
    /// Stores an image if this node or others have all its layers. Otherwise returns the missing
    /// ones. A `built` image is collected like a pulled one.
    pub(crate) async fn offer(
        &self,
        config: Vec<u8>,
        names: Vec<ImageName>,
        built: bool,
    ) -> Result<Vec<Digest>, Error> {
        let parsed: ImageConfig =
            weft_image::json::from_slice(&config).map_err(pull::Error::Config)?;
        let (mut missing, mut seen) = (parsed.rootfs.diff_ids, BTreeSet::new());
        let _hold = self.store.hold(&missing);
        missing.retain(|layer| seen.insert(*layer) && !self.store.has_layer(layer));
        self.copy_from_nodes(Digest::of(&config), &missing).await?;
        missing.retain(|layer| !self.store.has_layer(layer));
        if missing.is_empty() {
            let commit = move |store: &Store| {
                let image = NewImage { config: &config, manifest: None, names: &names };
                Ok(if built { store.commit_pulled(&image) } else { store.commit(&image) }?)
            };
            self.adding(commit).await?;
        }
        Ok(missing)
    }

    /// Copies an image from the nodes that have it.
    pub(crate) async fn replicate(&self, image: Digest) -> Result<(), Error> {
        let lacking = || Error::from(Status::not_found("no reachable node has the whole image"));
        for peer in self.cluster().ok_or_else(lacking)?.search(&[image]).await? {
            let Ok(config) = peer.config(image).await else { continue };
            if self.offer(config.into(), Vec::new(), true).await?.is_empty() {
                return Ok(());
            }
        }
        Err(lacking())
    }

    /// Fails only if the disk is full, because the client can send what other nodes do not.
    async fn copy_from_nodes(&self, image: Digest, layers: &[Digest]) -> Result<(), Error> {
        let Some(cluster) = self.cluster().filter(|_| !layers.is_empty()) else { return Ok(()) };
        for peer in cluster.search(layers).await.unwrap_or_default() {
            for &layer in layers {
                if self.store.has_layer(&layer) || !peer.blobs.contains(&layer.to_string()) {
                    continue;
                }
                let copy = async {
                    let parts = peer.read(image, layer).await?;
                    self.put_layer(layer, parts.map_ok(|part| part.data.into())).await
                };
                let Err(error) = copy.await else { continue };
                if error.is_disk_full() {
                    return Err(error);
                }
                tracing::info!(%image, node = peer.address, %error, "failed to copy an image from a node");
                break;
            }
        }
        Ok(())
    }

    /// Unpacks a layer, which is kept like one of a failed pull until an image has it.
    pub(crate) async fn put_layer(
        &self,
        diff_id: Digest,
        pieces: impl Stream<Item = Result<Bytes, Error>> + Send + Unpin + 'static,
    ) -> Result<(), Error> {
        let store = Arc::clone(&self.store);
        let unpack = async move {
            let result = pull::unpack(&store, diff_id, pieces).await;
            reserve::give_back(&store, result.clone().err()).await;
            result
        };
        self.background.handle()?.spawn(unpack).await.map_err(|_| Error::Panicked)?
    }
}
