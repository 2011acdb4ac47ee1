//! Durability. After a power cut, files that were not synced can exist and be empty, so a new image
//! is marked as unsynced until one `syncfs` has covered it.

use std::{fs, io};

use super::layers::boot_id;
use super::{Error, Record, Store, read_if_exists};
use crate::digest::Digest;

impl Store {
    /// Returns the images that a power cut would remove.
    pub fn unsynced(&self) -> Vec<Digest> {
        let new = |(id, record): (&Digest, &Record)| record.unsynced.is_some().then_some(*id);
        self.state().images.iter().filter_map(new).collect()
    }

    /// Makes all images safe from a power cut. Blocks until the disk has written them.
    pub fn sync(&self) -> Result<(), Error> {
        let unsynced = self.unsynced();
        let synced = nix::unistd::syncfs(&self.disk);
        synced.map_err(|errno| Error::io("sync", &self.dir)(errno.into()))?;
        unsynced.iter().try_for_each(|id| self.change_record(id, |record| record.unsynced = None))
    }

    /// Reads the images. Unsynced images and layers are kept if the machine has not been restarted
    /// and their contents are right: a disk can also be lost without a restart.
    pub(super) fn recover(&self) -> Result<(), Error> {
        let boot = boot_id();
        let mut doubtful = Vec::new();
        for (id, _) in self.entries("images")? {
            // The record may be missing or incomplete.
            let json = read_if_exists(&self.image_dir(&id).join("image.json"))?;
            match json.and_then(|json| serde_json::from_slice::<Record>(&json).ok()) {
                Some(record) if record.unsynced.is_none() => {
                    self.state().images.insert(id, record);
                }
                record => doubtful.push((id, record)),
            }
        }
        let mut damaged = self.layers()?;
        damaged.retain(|layer| !self.state().needs(layer));
        damaged.retain(|layer| !self.is_layer_intact(layer, &boot));
        self.remove_unused(&damaged)?;
        for (id, record) in doubtful {
            if let Some(record) = record.filter(|record| self.is_intact(&id, record, &boot)) {
                self.state().images.insert(id, record);
            } else {
                tracing::warn!(image = %id, "removing an image that was not completely written");
                self.discard("images", &id)?;
            }
        }
        Ok(())
    }

    fn is_layer_intact(&self, diff_id: &Digest, boot: &str) -> bool {
        self.layer(diff_id).is_ok_and(|layer| layer.boot == boot)
            && self.write_layer(diff_id, &mut io::sink()).is_ok()
    }

    fn is_intact(&self, id: &Digest, record: &Record, boot: &str) -> bool {
        let config = fs::read(self.image_dir(id).join("config"));
        record.unsynced.as_deref() == Some(boot)
            && config.is_ok_and(|config| Digest::of(&config) == *id)
            && record.layers.iter().all(|layer| self.has_layer(layer))
    }
}
