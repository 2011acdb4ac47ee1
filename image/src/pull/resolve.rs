//! Looks up the images that a name refers to, without their layers.

use std::collections::BTreeMap;

use super::{Error, manifest_of};
use crate::{
    config::ImageConfig, digest::Digest, manifest::Document, platform::Platform,
    registry::Repository,
};

/// Architectures that are looked up in an index. Registries may count each as a pull.
const ARCHITECTURES: [&str; 2] = ["amd64", "arm64"];
/// Maximum number of entries that are looked up.
const ENTRIES_MAX: usize = 16;

/// The images of a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolved {
    /// Digest of the manifest or index.
    pub digest: Digest,
    pub ids: BTreeMap<Platform, Digest>,
}

/// Returns the images that the repository's name refers to now.
pub async fn resolve(repository: &Repository) -> Result<Resolved, Error> {
    let top = repository.manifest(&repository.name().reference()).await?;
    let mut manifests = Vec::new();
    match Document::parse(&top.bytes)? {
        Document::Manifest(manifest) => manifests.push((None, manifest)),
        Document::Index(index) => {
            let mut entries = index.manifests.clone();
            entries.retain(|entry| entry.platform.as_ref().is_none_or(is_supported));
            if entries.is_empty() {
                entries.push(index.select(&Platform::host())?.clone());
            }
            for entry in entries.into_iter().take(ENTRIES_MAX) {
                let (_, manifest) = manifest_of(repository, &entry).await?;
                manifests.push((entry.platform, manifest));
            }
        }
    }
    let mut ids = BTreeMap::new();
    for (platform, manifest) in manifests {
        let platform = match platform {
            Some(platform) => platform,
            None => {
                let config = repository.config(&manifest.config).await?;
                serde_json::from_slice::<ImageConfig>(&config).map_err(Error::Config)?.platform()
            }
        };
        ids.entry(platform).or_insert(manifest.config.digest);
    }
    Ok(Resolved { digest: top.digest, ids })
}

fn is_supported(platform: &Platform) -> bool {
    platform.os == "linux" && ARCHITECTURES.contains(&platform.architecture.as_str())
}
