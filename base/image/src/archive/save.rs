//! Saving of images as archives that Docker, podman and tools for OCI layouts can read.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufWriter, Write};

use serde::Serialize;

use super::{DOCKER_LIST, Error, IMAGE_NAME, INDEX, LAYOUT, LAYOUT_VERSION, REF_NAME, blob_path};
use crate::digest::Digest;
use crate::manifest::{Descriptor, Index, Manifest, OCI_CONFIG, OCI_LAYER, OCI_MANIFEST};
use crate::name::ImageName;
use crate::store::Store;
use crate::tar::{BLOCK, write_header};

/// An entry of Docker's list.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    config: String,
    repo_tags: Vec<String>,
    layers: Vec<String>,
}

impl Store {
    /// Writes an uncompressed archive of images with all their layers. An image that is referred to
    /// by name keeps this name. Blocks.
    pub fn save(&self, references: &[impl AsRef<str>], output: impl Write) -> Result<(), Error> {
        let mut images: Vec<(Digest, Vec<ImageName>)> = Vec::new();
        for reference in references.iter().map(AsRef::as_ref) {
            let id = self.resolve(reference)?;
            let name = ImageName::parse(reference).ok();
            let name = name.filter(|name| self.image(&id).is_ok_and(|i| i.tags.contains(name)));
            match images.iter_mut().find(|image| image.0 == id) {
                Some((_, names)) => names.extend(name),
                None => images.push((id, name.into_iter().collect())),
            }
        }
        let mut archive =
            Archive { output: BufWriter::with_capacity(1 << 18, output), written: BTreeSet::new() };
        let (mut index, mut list) = (Index::default(), Vec::new());
        for (id, names) in &images {
            let (manifest, listed) = self.save_image(id, names, &mut archive)?;
            let named = names.iter().map(|name| Descriptor {
                annotations: BTreeMap::from([
                    (IMAGE_NAME.to_owned(), name.to_string()),
                    (REF_NAME.to_owned(), name.reference()),
                ]),
                ..manifest.clone()
            });
            index.manifests.extend(named);
            if names.is_empty() {
                index.manifests.push(manifest);
            }
            list.push(listed);
        }
        archive.json(INDEX, &index)?;
        archive.json(DOCKER_LIST, &list)?;
        archive.file(LAYOUT, LAYOUT_VERSION.as_bytes())?;
        archive.output.write_all(&[0; 2 * BLOCK]).map_err(Error::Write)?;
        archive.output.flush().map_err(Error::Write)
    }

    /// Returns all tags of a name that has none, or else the reference itself.
    pub fn with_all_tags(&self, reference: &str) -> Vec<String> {
        let repository =
            ImageName::parse_untagged(reference).map(|name| name.familiar_repository());
        let tags = self.images().into_iter().flat_map(|image| image.tags);
        let own = tags.filter(|tag| Some(tag.familiar_repository()) == repository);
        let names = Vec::from_iter(own.map(|tag| tag.to_string()));
        if names.is_empty() { vec![reference.to_owned()] } else { names }
    }

    fn save_image(
        &self,
        id: &Digest,
        names: &[ImageName],
        archive: &mut Archive<impl Write>,
    ) -> Result<(Descriptor, Listed), Error> {
        let layers = self.image(id)?.layers;
        let _hold = self.hold(&layers);
        let config = self.config_bytes(id)?;
        let mut manifest = Manifest {
            schema_version: 2,
            media_type: Some(OCI_MANIFEST.to_owned()),
            config: Descriptor::new(OCI_CONFIG, *id, config.len() as u64),
            layers: Vec::new(),
        };
        for layer in &layers {
            let size = self.layer(layer)?.archive_size;
            manifest.layers.push(Descriptor::new(OCI_LAYER, *layer, size));
            archive
                .member(&blob_path(layer), size, |output| Ok(self.write_layer(layer, output)?))?;
        }
        archive.file(&blob_path(id), &config)?;
        let bytes = serde_json::to_vec(&manifest).map_err(io::Error::from).map_err(Error::Write)?;
        let digest = Digest::of(&bytes);
        archive.file(&blob_path(&digest), &bytes)?;
        let listed = Listed {
            config: blob_path(id),
            repo_tags: names.iter().map(ImageName::familiar).collect(),
            layers: layers.iter().map(blob_path).collect(),
        };
        Ok((Descriptor::new(OCI_MANIFEST, digest, bytes.len() as u64), listed))
    }
}

struct Archive<W: Write> {
    output: BufWriter<W>,
    /// Paths written so far: blobs shared by several images are written once.
    written: BTreeSet<String>,
}

impl<W: Write> Archive<W> {
    fn member(
        &mut self,
        path: &str,
        size: u64,
        content: impl FnOnce(&mut BufWriter<W>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if !self.written.insert(path.to_owned()) {
            return Ok(());
        }
        self.output.write_all(&write_header(path, size)).map_err(Error::Write)?;
        content(&mut self.output)?;
        let padding = size.next_multiple_of(BLOCK as u64) - size;
        self.output.write_all(&[0; BLOCK][..padding as usize]).map_err(Error::Write)
    }

    fn file(&mut self, path: &str, bytes: &[u8]) -> Result<(), Error> {
        self.member(path, bytes.len() as u64, |to| to.write_all(bytes).map_err(Error::Write))
    }

    fn json(&mut self, path: &str, value: &impl Serialize) -> Result<(), Error> {
        let bytes = serde_json::to_vec(value).map_err(io::Error::from).map_err(Error::Write)?;
        self.file(path, &bytes)
    }
}
