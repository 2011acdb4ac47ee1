//! Records of the volumes that plugins provide. The worker calls the plugins; the runtime only reads
//! where they have mounted a volume.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use weft_proto::file;

use super::{
    Error, Locked, RECORD, Record, Volume, Volumes, discard, failed, summary::announce_change, sync,
};

/// Directory of a volume with one file for each container.
const MOUNTS: &str = "mounts";

/// The mount of a volume for one container.
#[derive(Serialize, Deserialize)]
pub struct PluginMount {
    /// ID by which the plugin knows the mount.
    pub id: String,
    /// Path on the host; `None` until the plugin has replied.
    pub path: Option<PathBuf>,
}

impl PluginMount {
    pub fn load(file: &Path) -> io::Result<Self> {
        Ok(serde_json::from_slice(&fs::read(file)?)?)
    }

    pub fn save(&self, path: &Path) -> Result<(), Error> {
        let save = || -> io::Result<()> {
            let directory = path.parent().unwrap_or(path);
            fs::create_dir_all(directory)?;
            sync(directory.parent().unwrap_or(directory))?;
            file::replace(path, &serde_json::to_vec(self)?)
        };
        file::blocking(save).inspect(|()| announce_change()).map_err(failed("write", path))
    }

    pub fn remove(path: &Path) -> Result<(), Error> {
        fs::remove_file(path).inspect(|()| announce_change()).map_err(failed("remove", path))
    }
}

impl Volumes {
    /// Returns the volumes of plugins whose records can be read.
    pub fn of_plugins(&self) -> Vec<Volume> {
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let all = entries.filter_map(|entry| self.get(entry.file_name().to_str()?).ok());
        all.filter(|volume| !volume.driver.is_empty()).collect()
    }

    /// Replaces the record of a volume.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn replace(&self, name: &str, record: &Record) -> Result<(), Error> {
        record.save(&self.directory.join(name).join(RECORD))
    }

    /// Returns the directory with a [`PluginMount`] for each container, named after its ID.
    pub fn mounts_of(&self, name: &str) -> PathBuf {
        self.directory.join(name).join(MOUNTS)
    }

    /// Removes the record of a volume that is as it was, and has no mounts. Returns whether it did.
    pub fn forget(&self, volume: &Volume) -> bool {
        let name = &volume.name;
        fs::read_dir(self.mounts_of(name)).into_iter().flatten().count() == 0
            && self.get(name).is_ok_and(|now| now == *volume)
            && discard(&self.directory.join(name)).is_ok()
    }
}

impl Locked {
    /// Returns where the plugin has mounted the volume for a container; `None` for a local volume.
    pub fn mounted_for(&self, container: &str) -> Result<Option<PathBuf>, Error> {
        if self.volume.driver.is_empty() {
            return Ok(None);
        }
        let record = PluginMount::load(&self.path.join(MOUNTS).join(container)).ok();
        let path = record.and_then(|record| record.path);
        path.map(Some).ok_or_else(|| Error::NotMounted { name: self.volume.name.clone() })
    }
}
