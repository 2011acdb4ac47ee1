//! Removal of images and unused layers.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use super::evict::age;
use super::names::key;
use super::{Error, Image, State, Store};
use crate::digest::Digest;
use crate::name::ImageName;

/// Time for which layers of a failed pull are kept for the next attempt.
pub(super) const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Removed {
    pub untagged: Vec<ImageName>,
    pub images: Vec<Digest>,
    pub layers: Vec<Digest>,
    /// Total size of the removed layers' files in bytes.
    pub freed: u64,
}

impl Store {
    /// Removes a name, and the image if that was its last one. An ID removes the image; without
    /// `force` it may have only one name.
    ///
    /// Images that containers use (`in_use`, by ID) are never removed. With `force` such an image
    /// loses all its names, and a later [`Store::prune`] removes the rest.
    pub fn remove(
        &self,
        reference: &str,
        force: bool,
        in_use: &BTreeSet<Digest>,
    ) -> Result<Removed, Error> {
        let id = self.resolve(reference)?;
        let image = self.image(&id)?;
        let name = ImageName::parse(reference).ok().map(|name| key(&name));
        let name = name.filter(|name| image.tags.contains(name) || image.digests.contains(name));
        if let Some(name) = &name
            && image.tags.iter().any(|tag| tag != name)
        {
            self.untag(name)?;
            return Ok(Removed { untagged: vec![name.clone()], ..Removed::default() });
        }
        let short = id.hex()[..12].to_owned();
        let used = in_use.contains(&id);
        if name.is_none() && image.tags.len() > 1 && !force {
            let names = image.tags.iter().map(ImageName::familiar).collect();
            return Err(Error::SeveralNames { id: short, names });
        }
        if used && !force {
            return Err(Error::InUse(short));
        }
        let untagged = [&image.tags[..], &image.digests].concat();
        if used {
            self.change_names(|names| names.retain(|name, _| !untagged.contains(name)))?;
            return Ok(Removed { untagged, ..Removed::default() });
        }
        self.delete(&[image])
    }

    /// Removes the images without a tag, or all images with `all`, except those that containers use
    /// (`in_use`, by ID) and builds that may be about to be deployed. Also removes the layers of failed pulls.
    pub fn prune(&self, all: bool, in_use: &BTreeSet<Digest>) -> Result<Removed, Error> {
        let mut gone = self.images();
        gone.retain(|image| (all || image.tags.is_empty()) && !in_use.contains(&image.id));
        gone.retain(|image| !self.is_fresh_build(image));
        // First: on a full disk, the names can only be written afterwards.
        let (layers, freed) = self.remove_abandoned_layers(Duration::ZERO)?;
        let mut removed = self.delete(&gone)?;
        removed.layers.extend(layers);
        removed.freed += freed;
        Ok(removed)
    }

    /// Removes images with their names. The names are written last, because a full disk has room
    /// for them only then; [`Store::open`] drops names without an image.
    pub(super) fn delete(&self, images: &[Image]) -> Result<Removed, Error> {
        let mut removed = Removed::default();
        let mut candidates = BTreeSet::new();
        for image in images {
            let mut state = self.state();
            // The image may have got a new name in the meantime.
            if state.image(&image.id).as_ref() != Some(image) {
                continue;
            }
            candidates.extend(image.layers.iter().copied());
            self.discard("images", &image.id)?;
            state.images.remove(&image.id);
            state.names.retain(|_, id| *id != image.id);
            removed.untagged.extend(image.tags.iter().chain(&image.digests).cloned());
            removed.images.push(image.id);
        }
        let candidates: Vec<Digest> = candidates.into_iter().collect();
        (removed.layers, removed.freed) = self.remove_unused(&candidates)?;
        if !removed.untagged.is_empty() {
            self.write_names(&self.state().names)?;
        }
        Ok(removed)
    }

    /// Removes the given layers, except those that an image has or a `Hold` protects.
    pub(crate) fn remove_unused(&self, layers: &[Digest]) -> Result<(Vec<Digest>, u64), Error> {
        let (mut removed, mut freed) = (Vec::new(), 0);
        for id in layers {
            let state = self.state();
            if state.needs(id) || !self.has_layer(id) {
                continue;
            }
            freed += self.layer(id).map_or(0, |layer| layer.size);
            // Keep the lock until the layer is renamed, but not while its files are removed.
            let gone = self.discard("layers", id)?;
            drop(state);
            drop(gone);
            removed.push(*id);
        }
        Ok((removed, freed))
    }

    /// Removes layers without an image that are at least as old as `min_age`, and that no pull holds.
    /// Returns them and their size.
    pub fn remove_abandoned_layers(&self, min_age: Duration) -> Result<(Vec<Digest>, u64), Error> {
        let mut layers = self.layers()?;
        layers.retain(|layer| age(&self.layer_dir(layer)) >= min_age);
        self.remove_unused(&layers)
    }

    /// Renames a directory, which is removed when the returned value is dropped.
    pub(super) fn discard(&self, kind: &str, id: &Digest) -> Result<super::NewDir, Error> {
        let path = self.dir.join(kind).join(id.hex());
        // A full disk has no room for another directory.
        let new = self.new_path(kind);
        fs::rename(&path, &new).map_err(Error::io("remove", &path))?;
        Ok(super::NewDir(new))
    }
}

impl State {
    pub(super) fn needs(&self, layer: &Digest) -> bool {
        self.held.contains_key(layer) || self.images.values().any(|i| i.layers.contains(layer))
    }
}
