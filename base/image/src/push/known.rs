//! Blobs that a registry probably has, found through the images of the store.

use std::collections::{HashMap, HashSet};

use super::Error;
use crate::{
    digest::Digest,
    manifest::{Descriptor, Document, Manifest},
    name::ImageName,
    registry::Repository,
    store::{Image, Store},
};

/// A blob that a registry may have for a layer.
#[derive(Debug, Clone)]
pub(super) struct KnownBlob {
    pub(super) blob: Descriptor,
    /// Another repository of the registry that had the blob.
    pub(super) from: Option<String>,
}

/// Manifest with which an image was pulled or pushed before.
pub(super) struct OriginalManifest {
    pub(super) bytes: Vec<u8>,
    pub(super) manifest: Manifest,
}

/// Finds an image's manifest in the store, or in the repository if it was pushed there before.
pub(super) async fn original(
    repository: &Repository,
    store: &Store,
    image: &Image,
) -> Result<Option<OriginalManifest>, Error> {
    if let Some(bytes) = store.manifest_bytes(&image.id)? {
        return Ok(parse(bytes, image));
    }
    let name = repository.name();
    let here =
        |other: &&ImageName| (&other.host, &other.repository) == (&name.host, &name.repository);
    let Some(digest) = image.digests.iter().filter(here).find_map(|other| other.digest) else {
        return Ok(None);
    };
    // If the manifest is gone by now, the layers are sent.
    let found = repository.manifest(digest).await.ok();
    Ok(found.and_then(|raw| parse(raw.bytes.to_vec(), image)))
}

fn parse(bytes: Vec<u8>, image: &Image) -> Option<OriginalManifest> {
    let Ok(Document::Manifest(manifest)) = Document::parse(&bytes) else { return None };
    let fits = manifest.config.digest == image.id && manifest.layers.len() == image.layers.len();
    fits.then_some(OriginalManifest { bytes, manifest })
}

/// Returns blobs for the layers of `image`, by diff ID, from all images that share them. Blocks.
pub(super) fn blobs(store: &Store, image: &Image, name: &ImageName) -> HashMap<Digest, KnownBlob> {
    let wanted: HashSet<&Digest> = image.layers.iter().collect();
    let mut known: HashMap<Digest, KnownBlob> = HashMap::new();
    for other in store.images() {
        if !other.layers.iter().any(|layer| wanted.contains(layer)) {
            continue;
        }
        let Ok(Some(bytes)) = store.manifest_bytes(&other.id) else { continue };
        let Some(OriginalManifest { manifest, .. }) = parse(bytes, &other) else { continue };
        let mut places = other.digests.iter().filter(|place| place.host == name.host);
        let from = places.find(|place| place.repository != name.repository);
        let from = from.map(|place| place.repository.clone());
        for (layer, blob) in other.layers.iter().zip(manifest.layers) {
            let better = known.get(layer).is_none_or(|old| old.from.is_none() && from.is_some());
            if wanted.contains(layer) && better {
                known.insert(*layer, KnownBlob { blob, from: from.clone() });
            }
        }
    }
    known
}
