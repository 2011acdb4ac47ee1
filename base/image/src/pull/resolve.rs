//! Looks up the images that a name refers to, without their layers.

use std::collections::{BTreeMap, VecDeque};

use super::{
    Error,
    select::{MAX_READS, find, platform_of},
};
use crate::{
    digest::Digest,
    manifest::{Descriptor, Document},
    platform::Platform,
    registry::Repository,
};

/// Architectures that are looked up in an index. Registries may count each as a pull.
const ARCHITECTURES: [&str; 2] = ["amd64", "arm64"];

/// The images of a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolved {
    /// Digest of the manifest or index.
    pub digest: Digest,
    pub ids: BTreeMap<Platform, Digest>,
}

/// Returns the images that the repository's name refers to now.
pub async fn resolve(repository: &Repository) -> Result<Resolved, Error> {
    let top = repository.resolve().await?;
    let (mut next, mut pending) = (Some((None, top.bytes)), VecDeque::<Descriptor>::new());
    let (mut ids, mut reads) = (BTreeMap::new(), 0);
    while let Some((platform, bytes)) = next.take() {
        match Document::parse(&bytes)? {
            Document::Index(index) => pending.extend(index.manifests.into_iter().filter(is_wanted)),
            Document::Manifest(manifest) if manifest.check_image().is_ok() => {
                let platform = match platform {
                    Some(platform) => platform,
                    None => platform_of(repository, &manifest).await?,
                };
                ids.entry(platform).or_insert(manifest.config.digest);
            }
            Document::Manifest(_) => {}
        }
        if let Some(entry) = pending.pop_front().filter(|_| reads < MAX_READS) {
            next = Some((entry.named_platform(), repository.manifest(entry.digest).await?.bytes));
            reads += 1;
        }
    }
    if ids.is_empty() {
        // Finds an image for another architecture, or says why there is none.
        let (_, _, manifest) = find(repository, &Platform::host()).await?;
        manifest.check_image()?;
        ids.insert(platform_of(repository, &manifest).await?, manifest.config.digest);
    }
    Ok(Resolved { digest: top.digest, ids })
}

fn is_wanted(entry: &Descriptor) -> bool {
    entry.named_platform().is_none_or(|platform| {
        platform.os == "linux" && ARCHITECTURES.contains(&platform.architecture.as_str())
    })
}
