//! Saved properties of a volume.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use super::{Error, Volume, failed};
use weft_model::object::VolumeId;
use weft_proto::file;

#[derive(Serialize, Deserialize)]
pub struct Record {
    /// Milliseconds since 1970.
    created: u64,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    #[serde(default)]
    options: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "is_unknown")]
    pub(super) id: VolumeId,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) generation: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) given_up: bool,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    driver: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    global: bool,
}

fn is_unknown(id: &VolumeId) -> bool {
    !id.is_known()
}

fn is_zero(generation: &u64) -> bool {
    *generation == 0
}

impl Record {
    pub(super) fn new(
        labels: &BTreeMap<String, String>,
        options: &BTreeMap<String, String>,
    ) -> Self {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let created = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        let (labels, options) = (labels.clone(), options.clone());
        Self {
            created,
            labels,
            options,
            id: VolumeId::default(),
            generation: 0,
            given_up: false,
            driver: String::new(),
            global: false,
        }
    }

    /// Returns the record for a new volume of a plugin; `global` if that has it on all nodes.
    pub fn of_plugin(
        driver: &str,
        global: bool,
        labels: &BTreeMap<String, String>,
        options: &BTreeMap<String, String>,
    ) -> Self {
        Self { driver: driver.to_owned(), global, ..Self::new(labels, options) }
    }

    /// Returns `None` if there is no file.
    pub(super) fn load(path: &Path) -> Result<Option<Self>, Error> {
        match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failed("read", path)(error)),
            Ok(json) => serde_json::from_slice(&json)
                .map(Some)
                .map_err(|error| failed("read", path)(error.into())),
        }
    }

    pub(super) fn save(&self, path: &Path) -> Result<(), Error> {
        let json = serde_json::to_vec(self).map_err(|error| failed("write", path)(error.into()))?;
        file::replace(path, &json).map_err(failed("write", path))
    }

    pub fn volume(self, name: &str, mountpoint: PathBuf) -> Volume {
        let created = SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(self.created));
        Volume {
            name: name.to_owned(),
            mountpoint,
            labels: self.labels,
            options: self.options,
            id: self.id,
            generation: self.generation,
            given_up: self.given_up,
            driver: self.driver,
            global: self.global,
            created: created.unwrap_or(SystemTime::UNIX_EPOCH),
        }
    }
}
