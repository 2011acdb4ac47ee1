//! Loading of image archives, in one pass.

use std::collections::BTreeMap;
use std::io::{self, Read};

use super::list::{Listed, resolve, symlink_target, text};
use super::oci::{self, Blobs};
use super::{DOCKER_LIST, Error, INDEX, Loaded, blob_path, diff_ids, json};
use crate::compression::{decompress, is_compressed};
use crate::digest::Digest;
use crate::manifest::Index;
use crate::platform::Platform;
use crate::store::{Hold, NewImage, Store};
use crate::tar::{BLOCK, Kind, Limits, Reader, is_header};

/// Maximum total size of an archive's configs and manifests, in bytes.
const MAX_DOCUMENTS: u64 = 64 << 20;

/// Contents of an archive, by path.
#[derive(Default)]
struct Contents<'a> {
    documents: BTreeMap<String, Vec<u8>>,
    layers: BTreeMap<String, Digest>,
    /// Links between files. Old archives store a repeated layer once and link to it.
    links: BTreeMap<String, String>,
    holds: Vec<Hold<'a>>,
    /// Layers that were not in the store before.
    new: Vec<Digest>,
}

impl Store {
    /// Loads the images of a plain or compressed archive in one pass, without a temporary file. For
    /// a multi-platform image, loads the variant for `platform`. Blocks.
    pub fn load(&self, archive: impl Read, platform: &Platform) -> Result<Vec<Loaded>, Error> {
        let archive = decompress(archive).map_err(crate::tar::Error::Read)?;
        let mut contents = Contents::default();
        let read = contents.read(self, archive);
        let loaded = read.and_then(|()| contents.commit(self, platform));
        let new = std::mem::take(&mut contents.new);
        drop(contents);
        // Layers of other platforms are unused, and all new layers if the archive is damaged.
        self.remove_unused(&new)?;
        loaded
    }
}

impl<'a> Contents<'a> {
    fn read(&mut self, store: &'a Store, archive: impl Read) -> Result<(), Error> {
        let mut reader = Reader::new(archive, io::sink(), Limits::ARCHIVE);
        let mut left = MAX_DOCUMENTS;
        while let Some(member) = reader.next()? {
            let Some(path) = text(&member.path) else { continue };
            match member.kind {
                Kind::Symlink => {
                    self.links
                        .extend(symlink_target(&path, &member.link).map(|target| (path, target)));
                }
                Kind::HardLink => {
                    self.links.extend(text(&member.link).map(|target| (path, target)));
                }
                Kind::File => {
                    let mut start = Vec::new();
                    let read = reader.by_ref().take(BLOCK as u64).read_to_end(&mut start);
                    read.map_err(crate::tar::Error::Read)?;
                    if is_layer(&start) {
                        let layer = io::Cursor::new(start).chain(&mut reader);
                        self.layer(store, path, layer)?;
                    } else if member.size <= left {
                        left -= member.size;
                        let read = reader.read_to_end(&mut start);
                        read.map_err(crate::tar::Error::Read)?;
                        self.documents.insert(path, start);
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn layer(&mut self, store: &'a Store, path: String, layer: impl Read) -> Result<(), Error> {
        // The store may have a layer whose file name contains its digest. The config decides later
        // whether it is the right one.
        let named = path.split(['/', '.']).find_map(|part| format!("sha256:{part}").parse().ok());
        let known = named.filter(|id| {
            self.holds.push(store.hold(&[*id]));
            store.has_layer(id)
        });
        let id = match known {
            Some(id) => id,
            None => {
                let (id, hold) = store.unpack_unknown(layer)?;
                self.holds.push(hold);
                self.new.push(id);
                id
            }
        };
        self.layers.insert(path, id);
        Ok(())
    }

    fn commit(&self, store: &Store, platform: &Platform) -> Result<Vec<Loaded>, Error> {
        if let Some(list) = self.documents.get(DOCKER_LIST) {
            let list: Vec<Listed> = json(DOCKER_LIST, list)?;
            return list.iter().map(|listed| self.commit_listed(store, listed)).collect();
        }
        let index = self.documents.get(INDEX).ok_or(Error::NoImages)?;
        let index: Index = json(INDEX, index)?;
        let roots = oci::roots(&index, platform)?.into_iter();
        roots.map(|root| oci::load(store, self, root, platform)).collect()
    }

    fn commit_listed(&self, store: &Store, listed: &Listed) -> Result<Loaded, Error> {
        let path = resolve(&self.links, &listed.config);
        let config = self.documents.get(&path).ok_or_else(|| Error::Missing(path.clone()))?;
        let layers = listed.layers();
        let diff_ids = diff_ids(&path, config, layers.len())?;
        for (path, diff_id) in layers.iter().zip(&diff_ids) {
            self.check(store, path, diff_id)?;
        }
        let names = listed.names();
        let image = NewImage { config, manifest: None, names: &names };
        Ok(Loaded { id: store.commit(&image)?, names })
    }

    fn check(&self, store: &Store, path: &str, diff_id: &Digest) -> Result<(), Error> {
        match self.layers.get(&resolve(&self.links, path)) {
            Some(found) if found == diff_id => Ok(()),
            Some(found) => {
                let (path, found, expected) = (path.to_owned(), *found, *diff_id);
                Err(Error::OtherLayer { path, found, expected })
            }
            None if store.has_layer(diff_id) => Ok(()),
            None => Err(Error::Missing(path.to_owned())),
        }
    }
}

impl Blobs for Contents<'_> {
    fn document(&self, digest: &Digest) -> Result<Vec<u8>, Error> {
        let path = blob_path(digest);
        self.documents.get(&resolve(&self.links, &path)).cloned().ok_or(Error::Missing(path))
    }

    fn layer(&self, store: &Store, blob: &Digest, diff_id: &Digest) -> Result<(), Error> {
        self.check(store, &blob_path(blob), diff_id)
    }
}

/// Detects layers by their content, because file names differ from tool to tool.
fn is_layer(start: &[u8]) -> bool {
    let block = <&[u8; BLOCK]>::try_from(start);
    let is_plain = block.is_ok_and(|block| *block == [0; BLOCK] || is_header(block));
    start.is_empty() || is_plain || is_compressed(start)
}
