//! Removal of the least recently used images when the disk fills up. The time of an image's last
//! use is the modification time of its directory.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, SystemTime};

use super::{Error, Image, Store};
use crate::digest::Digest;

/// Time for which an image is kept after its last use, so that a pull is not undone before the
/// container exists.
const MIN_AGE: Duration = Duration::from_secs(5 * 60);

impl Store {
    /// Records that an image is used now.
    pub fn touch(&self, id: &Digest) {
        let now = SystemTime::now();
        if let Err(error) = File::open(self.image_dir(id)).and_then(|dir| dir.set_modified(now)) {
            tracing::debug!(image = %id, %error, "failed to record the use of an image");
        }
    }

    /// Protects an image from [`Store::evict`] while it has a tag.
    pub(super) fn keep(&self, id: &Digest) -> Result<(), Error> {
        self.change_record(id, |record| record.pulled = false)
    }

    /// Returns whether an image was built for a deployment, and has just been sent or used.
    pub(super) fn is_fresh_build(&self, image: &Image) -> bool {
        self.state().images.get(&image.id).is_some_and(|record| record.pulled)
            && image.digests.is_empty()
            && age(&self.image_dir(&image.id)) < MIN_AGE
    }

    /// Returns the used part of the store's disk in percent: of its blocks or inodes, whichever is more.
    pub fn disk_used(&self) -> Result<u64, Error> {
        let disk = nix::sys::statvfs::fstatvfs(&self.disk);
        let disk = disk.map_err(|errno| Error::io("access", &self.dir)(errno.into()))?;
        Ok(weft_os::disk::DiskUse::of(&disk).percent())
    }

    /// Removes layers of failed pulls, then images until at most `percent` of the disk are used.
    /// Only pulled, built and untagged images are removed, and none in `needed`.
    pub fn evict(&self, percent: u64, needed: &BTreeSet<Digest>) -> Result<Vec<Digest>, Error> {
        self.remove_abandoned_layers(MIN_AGE)?;
        let unused_for = |image: &Image| age(&self.image_dir(&image.id));
        let pulled = |id: &Digest| self.state().images.get(id).is_some_and(|record| record.pulled);
        let mut images = self.images();
        images.retain(|image| image.tags.is_empty() || pulled(&image.id));
        images.retain(|image| !needed.contains(&image.id) && unused_for(image) >= MIN_AGE);
        images.sort_by_cached_key(|image| Reverse(unused_for(image)));
        let mut removed = Vec::new();
        for image in images {
            if self.disk_used()? <= percent {
                break;
            }
            removed.extend(self.delete(&[image])?.images);
        }
        Ok(removed)
    }
}

/// Returns the time since a file was modified; zero if it is unknown.
pub(super) fn age(path: &Path) -> Duration {
    let modified = fs::metadata(path).and_then(|meta| meta.modified());
    let Ok(modified) = modified else { return Duration::ZERO };
    modified.elapsed().unwrap_or_else(|_| {
        // The clock was ahead, so the age counts from now. A failure only keeps the file longer.
        let _ = File::open(path).and_then(|file| file.set_modified(SystemTime::now()));
        Duration::ZERO
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_of_a_clock_that_was_ahead_begins_to_age() {
        let dir = tempfile::tempdir().unwrap();
        File::open(&dir).unwrap().set_modified(SystemTime::now() + MIN_AGE).unwrap();
        assert_eq!(age(dir.path()), Duration::ZERO);
        assert!(fs::metadata(&dir).unwrap().modified().unwrap() <= SystemTime::now());
    }
}
