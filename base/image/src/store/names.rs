//! Names of images.

use std::collections::BTreeMap;

use super::{Error, State, Store, read_if_exists, replace};
use crate::digest::Digest;
use crate::name::ImageName;

impl Store {
    /// Adds a name to an image, and takes it from the image that had it.
    pub fn tag(&self, name: &ImageName, id: &Digest) -> Result<(), Error> {
        self.image(id)?;
        self.keep(id)?;
        self.add_names(std::slice::from_ref(name), id)
    }

    /// Removes a name; the image stays. Returns false if no image has the name.
    pub fn untag(&self, name: &ImageName) -> Result<bool, Error> {
        self.change_names(|names| names.remove(&key(name)).is_some())
    }

    /// Returns the image ID for a name, an ID, the beginning of one, or a registry's digest.
    pub fn resolve(&self, reference: &str) -> Result<Digest, Error> {
        self.state().resolve(reference)
    }

    pub(super) fn add_names(&self, names: &[ImageName], id: &Digest) -> Result<(), Error> {
        self.change_names(|all| all.extend(names.iter().map(|name| (key(name), *id))))
    }

    /// Changes the names on the disk, then in memory.
    pub(super) fn change_names<T>(
        &self,
        change: impl FnOnce(&mut BTreeMap<ImageName, Digest>) -> T,
    ) -> Result<T, Error> {
        let mut state = self.state();
        let mut names = state.names.clone();
        let result = change(&mut names);
        if names != state.names {
            self.write_names(&names)?;
            state.names = names;
        }
        Ok(result)
    }

    pub(super) fn write_names(&self, names: &BTreeMap<ImageName, Digest>) -> Result<(), Error> {
        let json = serde_json::to_vec_pretty(names).map_err(Error::Config)?;
        replace(&self.dir.join("names.json"), &json)
    }

    pub(super) fn read_names(&self) -> Result<BTreeMap<ImageName, Digest>, Error> {
        let path = self.dir.join("names.json");
        let Some(json) = read_if_exists(&path)? else { return Ok(BTreeMap::new()) };
        serde_json::from_slice(&json).map_err(|e| Error::io("read", &path)(e.into()))
    }
}

/// Returns the name as the store keeps it: with a tag or a digest, not both. The digest takes
/// precedence.
pub(super) fn key(name: &ImageName) -> ImageName {
    name.digest.map_or_else(|| name.clone(), |digest| name.with_digest(digest))
}

impl State {
    fn resolve(&self, reference: &str) -> Result<Digest, Error> {
        if let Ok(name) = ImageName::parse(reference)
            && let Some(id) = self.names.get(&key(&name))
        {
            return Ok(*id);
        }
        let digits = reference.strip_prefix("sha256:").unwrap_or(reference);
        let mut matching = self.images.keys().filter(|id| id.hex().starts_with(digits));
        match (matching.next(), matching.next()) {
            _ if digits.is_empty() => {}
            (Some(id), None) => return Ok(*id),
            (Some(_), Some(_)) => return Err(Error::Ambiguous(reference.to_owned())),
            (None, _) => {}
        }
        let digest = reference.parse().ok();
        let named = self.names.iter().find(|(name, _)| digest.is_some() && name.digest == digest);
        named.map(|(_, id)| *id).ok_or_else(|| Error::NotFound(reference.to_owned()))
    }
}
