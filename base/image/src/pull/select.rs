//! Chooses the manifest for a platform, also from indexes that refer to other indexes.

use bytes::Bytes;

use super::Error;
use crate::{
    config::ImageConfig,
    digest::Digest,
    json,
    manifest::{Descriptor, Document, Manifest},
    platform::{Platform, PlatformError},
    registry::Repository,
};

/// Maximum number of manifests that are read for one name. Registries may count each as a pull.
pub(super) const MAX_READS: usize = 16;

/// Returns the digest that the name refers to, and the manifest for the platform.
pub async fn find(
    repository: &Repository,
    platform: &Platform,
) -> Result<(Digest, Bytes, Manifest), Error> {
    let top = repository.resolve().await?;
    let mut index = match Document::parse(&top.bytes)? {
        Document::Manifest(manifest) => return Ok((top.digest, top.bytes, manifest)),
        Document::Index(index) => Some(index),
    };
    let (mut pending, mut offered) = (Vec::<Descriptor>::new(), Vec::<Platform>::new());
    let mut other = None;
    for _ in 0..MAX_READS {
        if let Some(index) = index.take() {
            offered.extend(index.platforms());
            pending.extend(index.candidates(platform).into_iter().rev().cloned());
        }
        let Some(entry) = pending.pop() else { break };
        let bytes = repository.manifest(entry.digest).await?.bytes;
        match Document::parse(&bytes)? {
            Document::Index(inner) => index = Some(inner),
            Document::Manifest(manifest) if entry.named_platform().is_some() => {
                return Ok((top.digest, bytes, manifest));
            }
            Document::Manifest(manifest) => {
                let is_image = manifest.check_image().is_ok();
                if is_image && platform.runs(&platform_of(repository, &manifest).await?).is_some() {
                    return Ok((top.digest, bytes, manifest));
                }
                // Like a manifest without an index, it is taken for lack of a better one.
                if other.is_none() || is_image {
                    other = Some((top.digest, bytes, manifest));
                }
            }
        }
    }
    Ok(other.ok_or_else(|| PlatformError::NoMatch { wanted: platform.clone(), offered })?)
}

/// Reads the platform from an image's config.
pub(super) async fn platform_of(
    repository: &Repository,
    manifest: &Manifest,
) -> Result<Platform, Error> {
    Ok(config(repository, &manifest.config).await?.platform().normalized())
}

/// Reads the config of an image from its registry.
pub async fn config(repository: &Repository, blob: &Descriptor) -> Result<ImageConfig, Error> {
    json::from_slice(&repository.config(blob).await?).map_err(Error::Config)
}
