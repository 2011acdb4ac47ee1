//! Log drivers and options of a service that Weft lacks.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Field, Invalid, LogConfig, LogDriver, check_label_count};

const DRIVER_MAX: usize = 256;

/// The part of a service's log settings that has no effect. It is kept beside the container's spec,
/// so that it is returned as it was given, reaches no node and replaces no task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnusedLog {
    /// Empty if Weft has the driver.
    pub driver: String,
    pub options: BTreeMap<String, String>,
}

impl UnusedLog {
    /// Takes what Weft lacks out of the given settings. An unknown driver takes all options along.
    pub fn take(driver: &mut String, options: &mut BTreeMap<String, String>) -> Self {
        if !driver.is_empty() && driver.parse::<LogDriver>().is_err() {
            return Self { driver: std::mem::take(driver), options: std::mem::take(options) };
        }
        let (known, unknown) =
            std::mem::take(options).into_iter().partition(|(key, _)| Self::is_known_option(key));
        *options = known;
        Self { driver: String::new(), options: unknown }
    }

    /// Returns all given settings without effect, including the options that containers accept.
    pub fn among(driver: &str, options: &BTreeMap<String, String>) -> Self {
        let (mut driver, mut options) = (driver.to_owned(), options.clone());
        let mut unused = Self::take(&mut driver, &mut options);
        unused.options.extend(options.into_iter().filter(|(key, _)| super::log::is_ignored(key)));
        unused
    }

    /// Returns whether Weft's own drivers take an option of this name.
    pub fn is_known_option(key: &str) -> bool {
        // Every option takes this value.
        let options = [(key.to_owned(), "1".to_owned())].into();
        LogConfig { options, ..LogConfig::default() }.check().is_ok()
    }

    /// Returns a sentence about each setting. Values are left out, because they may be passwords.
    pub fn warnings(&self) -> Vec<String> {
        if !self.driver.is_empty() {
            return vec![format!(
                "the log driver {} has no effect: Weft lacks it, so the logs stay on the nodes",
                self.driver
            )];
        }
        let warning = |key| format!("the log option {key} has no effect: Weft lacks it");
        self.options.keys().map(warning).collect()
    }

    pub(super) fn check(&self) -> Result<(), Invalid> {
        if self.driver.len() > DRIVER_MAX || !self.driver.chars().all(|c| c.is_ascii_graphic()) {
            let reason = "is not the name of a driver";
            return Err(Invalid::new(Field::LogDriver, &self.driver, reason));
        }
        check_label_count(&self.options).map_err(|error| {
            Invalid::new(
                Field::LogOpt,
                self.options.len(),
                error.reason.replace("labels", "options"),
            )
        })
    }
}
