//! Log drivers, as settings of the shim, and the details that their options add to lines.

use std::collections::{BTreeMap, BTreeSet};

use regex::Regex;
use weft_model::spec::{ContainerSpec, LogConfig, LogDriver};

use super::{ContainerConfig, Error};

/// Labels and environment variables that the log options of a container select.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogDetails {
    pub labels: BTreeMap<String, String>,
    pub env: BTreeMap<String, String>,
}

impl LogDetails {
    pub(super) fn of(spec: &ContainerSpec) -> Self {
        let labels = spec.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let env = spec.env.iter().filter_map(|entry| entry.split_once('='));
        Self { labels: select(&spec.log, "labels", labels), env: select(&spec.log, "env", env) }
    }
}

/// Returns the pairs whose names are listed in `option`, or match `option-regex`.
fn select<'a>(
    log: &LogConfig,
    option: &str,
    pairs: impl Iterator<Item = (&'a str, &'a str)>,
) -> BTreeMap<String, String> {
    let value = |key: &str| log.options.get(key).filter(|value| !value.is_empty());
    let listed: BTreeSet<_> = value(option).into_iter().flat_map(|list| list.split(',')).collect();
    let pattern = value(&format!("{option}-regex")).and_then(|text| Regex::new(text).ok());
    let selected = pairs.filter(|(name, _)| {
        listed.contains(name) || pattern.as_ref().is_some_and(|pattern| pattern.is_match(name))
    });
    selected.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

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
