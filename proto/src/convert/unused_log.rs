//! The API has one set of log settings for a service; the model keeps those that Weft lacks apart.

use weft_model::spec::UnusedLog;

use crate::v1;

/// Returns the log settings of a service that have no effect.
pub fn of(spec: &v1::ServiceSpec) -> UnusedLog {
    let log = spec.container.as_ref().and_then(|container| container.log.clone());
    log.map(|mut log| UnusedLog::take(&mut log.driver, &mut log.options)).unwrap_or_default()
}

/// Returns the container without the settings that have no effect.
pub(super) fn without(container: &v1::ContainerSpec) -> v1::ContainerSpec {
    let mut container = container.clone();
    if let Some(log) = &mut container.log {
        UnusedLog::take(&mut log.driver, &mut log.options);
    }
    container
}

/// The inverse of [`without`].
pub(super) fn with(mut container: v1::ContainerSpec, unused: &UnusedLog) -> v1::ContainerSpec {
    if *unused != UnusedLog::default() {
        let log = container.log.get_or_insert_default();
        log.options.extend(unused.options.clone());
        if !unused.driver.is_empty() {
            log.driver.clone_from(&unused.driver);
        }
    }
    container
}
