//! Image archives of `docker save` and `podman save`, OCI archives and OCI layouts.

mod file;
mod layout;
mod list;
#[cfg(target_os = "linux")]
mod load;
mod oci;
#[cfg(target_os = "linux")]
mod save;

use std::io;
use std::path::PathBuf;

use crate::digest::Digest;
use crate::manifest::ManifestError;
use crate::name::ImageName;
use crate::platform::PlatformError;
use crate::tar;

pub use file::{Packed, Section};
pub use layout::LayoutPath;

/// File with Docker's list of the images in an archive.
const DOCKER_LIST: &str = "manifest.json";
/// File with the OCI index of the images.
const INDEX: &str = "index.json";
/// File that marks an OCI layout, with the layout's version.
const LAYOUT: &str = "oci-layout";
const LAYOUT_VERSION: &str = r#"{"imageLayoutVersion":"1.0.0"}"#;
/// Annotation with an image's tag; some tools write the whole name.
const REF_NAME: &str = "org.opencontainers.image.ref.name";
/// Annotation of containerd and Docker with an image's whole name.
const IMAGE_NAME: &str = "io.containerd.image.name";

/// An image loaded from an archive or layout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loaded {
    pub id: Digest,
    pub names: Vec<ImageName>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    #[cfg(target_os = "linux")]
    Store(#[from] crate::store::Error),
    #[error(transparent)]
    Archive(#[from] tar::Error),
    #[error("cannot read {path}: {source}")]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot write the archive: {0}")]
    Write(#[source] io::Error),
    #[error(
        "not an image archive: it has neither manifest.json nor index.json; create it with \
         \"docker save\", not with \"docker export\""
    )]
    NoImages,
    #[error("not a tar archive, or one that is cut off")]
    NotTar,
    #[error("missing in the archive: {0}")]
    Missing(String),
    #[error("{path} is damaged: its digest is {found}")]
    Damaged { path: String, found: Digest },
    #[error("layer {path} has the digest {found}, but the image's config lists {expected}")]
    OtherLayer { path: String, found: Digest, expected: Digest },
    #[error("the image has {layers} layers, but its config lists {listed}")]
    LayerCount { layers: usize, listed: usize },
    #[error("invalid {path}: {source}")]
    Json { path: String, source: serde_json::Error },
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    #[error(transparent)]
    Platform(#[from] PlatformError),
    #[error("{dir} has no image with the tag {tag:?}; it has {}", list(.tags))]
    NoTag { dir: PathBuf, tag: String, tags: Vec<String> },
}

fn list(tags: &[String]) -> String {
    if tags.is_empty() { "no tags".to_owned() } else { tags.join(", ") }
}

fn json<T: serde::de::DeserializeOwned>(path: &str, bytes: &[u8]) -> Result<T, Error> {
    crate::json::from_slice(bytes).map_err(|source| Error::Json { path: path.to_owned(), source })
}

/// Returns the diff IDs of a config, which must be as many as the image's layers.
fn diff_ids(path: &str, config: &[u8], layers: usize) -> Result<Vec<Digest>, Error> {
    let diff_ids = json::<crate::config::ImageConfig>(path, config)?.rootfs.diff_ids;
    let listed = diff_ids.len();
    if listed == layers { Ok(diff_ids) } else { Err(Error::LayerCount { layers, listed }) }
}

fn blob_path(digest: &Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}

#[cfg(test)]
mod tests;
