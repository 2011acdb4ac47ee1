//! Loading of images through an OCI index, from an archive or a directory.

use super::{Error, IMAGE_NAME, Loaded, REF_NAME, blob_path, diff_ids};
use crate::digest::Digest;
use crate::manifest::{Descriptor, Document, Index, Manifest};
use crate::name::ImageName;
use crate::platform::Platform;
#[cfg(target_os = "linux")]
use crate::store::{NewImage, Store};

/// Maximum depth of nested indexes. Tools write at most an index of indexes.
const MAX_DEPTH: u32 = 4;

/// Source of an image's blobs: an archive or a directory.
pub(super) trait Blobs {
    /// Returns a manifest or config.
    fn document(&self, digest: &Digest) -> Result<Vec<u8>, Error>;

    #[cfg(target_os = "linux")]
    fn layer(&self, store: &Store, blob: &Digest, diff_id: &Digest) -> Result<(), Error>;
}

#[cfg(target_os = "linux")]
pub(super) fn load(
    store: &Store,
    blobs: &impl Blobs,
    descriptor: &Descriptor,
    platform: &Platform,
) -> Result<Loaded, Error> {
    let names: Vec<ImageName> = name(descriptor).into_iter().collect();
    let read = &|digest: &Digest| blobs.document(digest);
    let (bytes, manifest) = find(read, descriptor, platform)?;
    let config = checked(read, &manifest.config.digest)?;
    let diff_ids = diff_ids(&blob_path(&manifest.config.digest), &config, manifest.layers.len())?;
    let _hold = store.hold(&diff_ids);
    for (layer, diff_id) in manifest.layers.iter().zip(&diff_ids) {
        blobs.layer(store, &layer.digest, diff_id)?;
    }
    let image = NewImage { config: &config, manifest: Some(&bytes), names: &names };
    Ok(Loaded { id: store.commit(&image)?, names })
}

type ReadDocument<'a> = &'a dyn Fn(&Digest) -> Result<Vec<u8>, Error>;

/// Returns the manifest that a descriptor refers to, directly or through indexes, with its bytes.
pub(super) fn find(
    read: ReadDocument<'_>,
    descriptor: &Descriptor,
    platform: &Platform,
) -> Result<(Vec<u8>, Manifest), Error> {
    let mut digest = descriptor.digest;
    for _ in 0..MAX_DEPTH {
        let bytes = checked(read, &digest)?;
        match Document::parse(&bytes)? {
            Document::Index(index) => digest = index.select(platform)?.digest,
            Document::Manifest(manifest) => return Ok((bytes, manifest)),
        }
    }
    Err(Error::Missing("an image manifest (there are only indexes)".to_owned()))
}

fn checked(read: ReadDocument<'_>, digest: &Digest) -> Result<Vec<u8>, Error> {
    let bytes = read(digest)?;
    match Digest::of(&bytes) {
        found if found == *digest => Ok(bytes),
        found => Err(Error::Damaged { path: blob_path(digest), found }),
    }
}

/// Returns the named images of an index. If there are none, returns the only image or the one for
/// the platform.
pub(super) fn roots<'a>(
    index: &'a Index,
    platform: &Platform,
) -> Result<Vec<&'a Descriptor>, Error> {
    let named = |entry: &&Descriptor| {
        [REF_NAME, IMAGE_NAME].iter().any(|key| entry.annotations.contains_key(*key))
    };
    let entries: Vec<&Descriptor> = index.manifests.iter().filter(named).collect();
    match (&entries[..], &index.manifests[..]) {
        ([], [only]) => Ok(vec![only]),
        ([], _) => Ok(vec![index.select(platform)?]),
        _ => Ok(entries),
    }
}

/// Returns the image's name from its annotations. A tag alone is not a name.
pub(super) fn name(descriptor: &Descriptor) -> Option<ImageName> {
    let text = |key| descriptor.annotations.get(key);
    let whole = text(REF_NAME).filter(|name| name.contains([':', '/']));
    text(IMAGE_NAME).or(whole)?.parse().ok()
}
