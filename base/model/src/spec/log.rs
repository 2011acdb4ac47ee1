//! Where the output of a container goes.

use std::{collections::BTreeMap, str::FromStr};

use serde::{Deserialize, Serialize};

use super::{Field, Invalid};

const DEFAULT_ROTATION: Rotation = Rotation { size: 8 << 20, files: 3 };
const FILES_MAX: usize = 1_000;
const TAG_MAX: usize = 256;
/// Options that select the details of `logs --details`.
const DETAILS: [&str; 4] = ["env", "env-regex", "labels", "labels-regex"];
/// Docker's options that mean nothing for Weft's log files.
const IGNORED: [&str; 3] = ["compress", "max-buffer-size", "mode"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogDriver {
    #[default]
    JsonFile,
    Local,
    Journald,
    None,
}

impl LogDriver {
    pub const ALL: [Self; 4] = [Self::JsonFile, Self::Local, Self::Journald, Self::None];

    pub fn word(self) -> &'static str {
        match self {
            Self::JsonFile => "json-file",
            Self::Local => "local",
            Self::Journald => "journald",
            Self::None => "none",
        }
    }
}

impl FromStr for LogDriver {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        Self::ALL.into_iter().find(|driver| driver.word().eq_ignore_ascii_case(text)).ok_or_else(
            || {
                Invalid::new(Field::LogDriver, text, "must be json-file, local, journald or none")
                    .hint("to send logs to a server, use journald and forward the journal")
            },
        )
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogConfig {
    /// `None`: the node's default.
    pub driver: Option<LogDriver>,
    pub options: BTreeMap<String, String>,
}

/// Maximum size and number of a container's log files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rotation {
    pub size: u64,
    pub files: usize,
}

impl LogConfig {
    pub fn check(&self) -> Result<(), Invalid> {
        for (key, value) in &self.options {
            let reason = match key.as_str() {
                "max-size" if size(value).is_none() => {
                    "must be a size such as 10m, or -1".to_owned()
                }
                "max-file" if files(value).is_none() => format!("must be from 1 to {FILES_MAX}"),
                "tag" if value.len() > TAG_MAX || value.contains(char::is_control) => {
                    format!("must be one line of at most {TAG_MAX} bytes")
                }
                "max-size" | "max-file" | "tag" => continue,
                key if DETAILS.contains(&key) || IGNORED.contains(&key) => continue,
                // The value may be a token for another log driver.
                _ => {
                    return Err(Invalid::new(
                        Field::LogOpt,
                        key,
                        "must be max-size, max-file or tag",
                    ));
                }
            };
            return Err(Invalid::new(Field::LogOpt, format!("{key}={value}"), reason));
        }
        Ok(())
    }

    pub fn rotation(&self) -> Rotation {
        let size = self.options.get("max-size").and_then(|text| size(text));
        let files = self.options.get("max-file").and_then(|text| files(text));
        // A size alone limits the whole log, as in Docker.
        let default_files = if size.is_some() { 1 } else { DEFAULT_ROTATION.files };
        Rotation {
            size: size.unwrap_or(DEFAULT_ROTATION.size),
            files: files.unwrap_or(default_files),
        }
    }
}

/// Parses a size whose units are powers of 1000, as in Docker's log options.
fn size(text: &str) -> Option<u64> {
    if text == "-1" {
        return Some(u64::MAX);
    }
    let lower = text.to_ascii_lowercase();
    let (number, unit) = lower.split_at(lower.find(char::is_alphabetic).unwrap_or(lower.len()));
    let unit = unit.strip_suffix("ib").or(unit.strip_suffix('b')).unwrap_or(unit);
    let (_, power) =
        ["", "k", "m", "g", "t"].into_iter().zip(0..).find(|(name, _)| *name == unit)?;
    let bytes = number.trim().parse::<f64>().ok()? * 1000_f64.powi(power);
    (bytes >= 1.0).then_some(bytes as u64)
}

/// Returns whether Weft's drivers accept an option and do nothing with it.
pub(super) fn is_ignored(option: &str) -> bool {
    IGNORED.contains(&option)
}

fn files(text: &str) -> Option<usize> {
    text.parse().ok().filter(|count| (1..=FILES_MAX).contains(count))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_decimal_and_positive() {
        for text in ["1500000", "1.5m", "1500K", "1.5 MB", "1.5MiB"] {
            assert_eq!(size(text), Some(1_500_000), "{text}");
        }
        for text in ["", "0", "-2", "m", "1x", "inf", "1e3"] {
            assert_eq!(size(text), None, "{text}");
        }
    }
}
