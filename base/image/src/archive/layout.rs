//! OCI layouts: directories with an index and blobs.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use super::oci::{self, Blobs};
use super::{Error, INDEX, Loaded, REF_NAME, blob_path, json};
use crate::config::ImageConfig;
use crate::digest::Digest;
use crate::manifest::{Descriptor, Index};
use crate::platform::Platform;
#[cfg(target_os = "linux")]
use crate::store::Store;

/// A layout and an optional tag in it, written `DIR[:TAG]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LayoutPath {
    pub dir: PathBuf,
    pub tag: Option<String>,
}

impl LayoutPath {
    pub fn parse(text: &str) -> LayoutPath {
        match text.rsplit_once(':') {
            Some((dir, tag)) if !tag.contains('/') => {
                LayoutPath { dir: dir.into(), tag: Some(tag.to_owned()) }
            }
            _ => LayoutPath { dir: text.into(), tag: None },
        }
    }

    /// Returns the config of the image that [`Store::load_layout`] would load.
    pub fn config(&self, platform: &Platform) -> Result<ImageConfig, Error> {
        let index: Index = json(INDEX, &read(&self.dir.join(INDEX))?)?;
        let document = |digest: &Digest| Layout(&self.dir).document(digest);
        let (_, manifest) = oci::find(&document, select(&index, self, platform)?, platform)?;
        json(&blob_path(&manifest.config.digest), &document(&manifest.config.digest)?)
    }
}

#[cfg(target_os = "linux")]
impl Store {
    /// Loads an image from a layout: the one with the given tag, else the only one, else `latest`.
    pub fn load_layout(&self, path: &LayoutPath, platform: &Platform) -> Result<Loaded, Error> {
        let index: Index = json(INDEX, &read(&path.dir.join(INDEX))?)?;
        let root = select(&index, path, platform)?;
        oci::load(self, &Layout(&path.dir), root, platform)
    }
}

fn select<'a>(
    index: &'a Index,
    path: &LayoutPath,
    platform: &Platform,
) -> Result<&'a Descriptor, Error> {
    let tag = |entry: &'a Descriptor| {
        let name = entry.annotations.get(REF_NAME)?;
        // Some tools write the whole name here.
        let last = name.rsplit('/').next().unwrap_or(name);
        Some(last.rsplit(':').next().unwrap_or(last))
    };
    let tagged = |wanted: &str| index.manifests.iter().find(|entry| tag(entry) == Some(wanted));
    let not_found = |wanted: &str| {
        let tags = index.manifests.iter().filter_map(tag).map(str::to_owned).collect();
        Error::NoTag { dir: path.dir.clone(), tag: wanted.to_owned(), tags }
    };
    if let Some(wanted) = &path.tag {
        return tagged(wanted).ok_or_else(|| not_found(wanted));
    }
    match &oci::roots(index, platform)?[..] {
        [only] => Ok(only),
        _ => tagged("latest").ok_or_else(|| not_found("latest")),
    }
}

struct Layout<'a>(&'a Path);

impl Blobs for Layout<'_> {
    fn document(&self, digest: &Digest) -> Result<Vec<u8>, Error> {
        read(&self.0.join(blob_path(digest)))
    }

    #[cfg(target_os = "linux")]
    fn layer(&self, store: &Store, blob: &Digest, diff_id: &Digest) -> Result<(), Error> {
        if store.has_layer(diff_id) {
            return Ok(());
        }
        let path = self.0.join(blob_path(blob));
        let file = File::open(&path).map_err(|source| Error::Read { path, source })?;
        store.unpack(diff_id, file)?;
        Ok(())
    }
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    fs::read(path).map_err(|source| Error::Read { path: path.to_owned(), source })
}
