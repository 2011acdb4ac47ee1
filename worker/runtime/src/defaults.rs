//! Daemon settings for containers whose spec does not have its own.

use std::path::PathBuf;

use weft_model::spec::{ContainerSpec, LogConfig, Ulimit};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Defaults {
    pub log: LogConfig,
    pub ulimits: Vec<Ulimit>,
    /// Directories with CDI files; later ones take precedence.
    pub cdi_dirs: Vec<PathBuf>,
}

impl Defaults {
    pub(super) fn apply(&self, spec: &mut ContainerSpec) {
        spec.log.driver = spec.log.driver.or(self.log.driver);
        if spec.log.driver.unwrap_or_default() == self.log.driver.unwrap_or_default() {
            for (key, value) in &self.log.options {
                spec.log.options.entry(key.clone()).or_insert_with(|| value.clone());
            }
        }
        for ulimit in &self.ulimits {
            if !spec.ulimits.iter().any(|own| own.name == ulimit.name) {
                spec.ulimits.push(ulimit.clone());
            }
        }
    }
}
