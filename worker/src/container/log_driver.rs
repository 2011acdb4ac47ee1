//! Log drivers, as settings of the shim.

use weft_model::spec::{LogConfig, LogDriver};

use super::{ContainerConfig, Error};

pub(super) fn check_readable(log: &LogConfig) -> Result<(), Error> {
    if log.driver == Some(LogDriver::None) { Err(Error::NoLog) } else { Ok(()) }
}

/// Returns the shim's arguments for the log: see `Options` in its `log.rs`.
pub(super) fn arguments(config: &ContainerConfig) -> Vec<String> {
    // The JSON copy more than doubles the size of a log, so it has to be asked for.
    let (driver, rotation) =
        (config.spec.log.driver.unwrap_or(LogDriver::Local), config.spec.log.rotation());
    let mut words =
        vec![driver.word().to_owned(), rotation.size.to_string(), rotation.files.to_string()];
    if driver == LogDriver::Journald {
        words.extend(journal_fields(config));
    }
    words
}

/// Returns the fields that Docker adds to each entry.
fn journal_fields(config: &ContainerConfig) -> [String; 6] {
    let (id, name, image) = (config.id.as_str(), config.name.as_str(), config.spec.image.as_str());
    let short = id.get(..12).unwrap_or(id);
    let tag = config.spec.log.options.get("tag").map_or(short, String::as_str);
    let mut tag = tag.replace("{{ ", "{{").replace(" }}", "}}");
    for (field, value) in
        [("{{.ID}}", short), ("{{.FullID}}", id), ("{{.Name}}", name), ("{{.ImageName}}", image)]
    {
        tag = tag.replace(field, value);
    }
    [
        ("CONTAINER_ID", short),
        ("CONTAINER_ID_FULL", id),
        ("CONTAINER_NAME", name),
        ("CONTAINER_TAG", &tag),
        ("SYSLOG_IDENTIFIER", &tag),
        ("IMAGE_NAME", image),
    ]
    .map(|(key, value)| format!("{key}={}", value.replace('\n', " ")))
}
