//! Saved state of a container, `STATE/containers/ID/config.json`.

use std::fs;
use std::io;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::cgroup::Applied;
use super::layout::Layout;
use super::rootfs::Layer;
use super::{ContainerConfig, Error};
use weft_proto::file;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StoredContainer {
    pub config: ContainerConfig,
    /// Before the cgroups are created: the planned ones, so that none is left behind after a crash.
    pub applied: Applied,
    /// Resolved directories of the image, the top one first.
    pub image: Vec<PathBuf>,
    pub layer: Layer,
}

/// Directory that a file was written for.
#[derive(Default, Deserialize)]
struct Origin {
    #[serde(default)]
    directory: PathBuf,
}

impl Origin {
    /// Whether the file was copied from another directory.
    fn is_elsewhere(&self, layout: &Layout) -> bool {
        !self.directory.as_os_str().is_empty() && self.directory != layout.state
    }
}

impl StoredContainer {
    /// Returns `None` if there is no file, or an incomplete one.
    pub(super) fn load(layout: &Layout) -> Result<Option<Self>, Error> {
        let bytes = Self::read(layout)?;
        let mut kept: Option<Self> = serde_json::from_slice(&bytes).ok();
        if Self::is_copied(layout)?
            && let Some(kept) = &mut kept
        {
            kept.applied = Applied::default();
        }
        if let Some(Self { config, .. }) = &mut kept
            && config.env_in_run_dir
        {
            // Lost after a reboot.
            let bytes = fs::read(layout.env()).unwrap_or_default();
            config.spec.env = serde_json::from_slice(&bytes).unwrap_or_default();
        }
        Ok(kept)
    }

    /// Whether the state directory is a copy. The processes and cgroups that it names then belong
    /// to the original.
    pub(super) fn is_copied(layout: &Layout) -> Result<bool, Error> {
        let origin: Origin = serde_json::from_slice(&Self::read(layout)?).unwrap_or_default();
        Ok(origin.is_elsewhere(layout))
    }

    fn read(layout: &Layout) -> Result<Vec<u8>, Error> {
        match fs::read(layout.config()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            read => read.map_err(Error::io("cannot read", layout.config())),
        }
    }

    /// Replaces the file atomically.
    pub(super) fn save(&self, layout: &Layout) -> Result<(), Error> {
        let path = layout.config();
        let encoded = |e: serde_json::Error| Error::io("cannot encode", &path)(e.into());
        let mut value = serde_json::to_value(self).map_err(encoded)?;
        value["directory"] = layout.state.to_string_lossy().into();
        if self.config.env_in_run_dir {
            let env = value["config"]["spec"]["env"].take();
            value["config"]["spec"]["env"] = serde_json::Value::Array(Vec::new());
            // It is not needed before there is a run directory.
            if layout.run.exists() {
                let path = layout.env();
                file::replace(&path, env.to_string().as_bytes())
                    .map_err(Error::io("cannot write", &path))?;
            }
        }
        file::replace(&path, value.to_string().as_bytes()).map_err(Error::io("cannot write", &path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ContainerId, Image};

    #[test]
    fn environment_is_removed_with_the_run_directory() {
        let dir = tempfile::tempdir().unwrap();
        let id = ContainerId::new("c1").unwrap();
        let layout = Layout::new(&dir.path().join("run"), &dir.path().join("state"), &id);
        fs::create_dir_all(&layout.state).unwrap();
        let mut config = ContainerConfig::new(id, Image::Rootfs("/srv".into()), Vec::new());
        config.spec.env = vec!["PASSWORD=hunter2".to_owned()];
        config.env_in_run_dir = true;
        let (applied, image) = (Applied::default(), vec![PathBuf::from("/srv")]);
        let kept = StoredContainer { config, applied, image, layer: Layer::Memory };
        for run_dir in [false, true] {
            if run_dir {
                fs::create_dir_all(&layout.run).unwrap();
            }
            kept.save(&layout).unwrap();
            let text = fs::read_to_string(layout.config()).unwrap();
            assert!(!text.contains("hunter2"), "{text}");
        }
        assert_eq!(StoredContainer::load(&layout).unwrap().unwrap().config, kept.config);
        fs::remove_dir_all(&layout.run).unwrap();
        assert!(StoredContainer::load(&layout).unwrap().unwrap().config.spec.env.is_empty());
    }
}
