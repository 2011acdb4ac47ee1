//! Health checks.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Field, Invalid};
use crate::schema::is_default;

/// Minimum and maximum duration in a health check, as in Docker.
const HEALTH_SPAN_MIN: Duration = Duration::from_millis(1);
const HEALTH_SPAN_MAX: Duration = Duration::from_secs(24 * 3600);

/// Health check of a container. Settings of 0 are the image's, or else the defaults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// Command that is run in the container.
    pub test: HealthTest,
    /// Time from the end of a probe to the next one; 0: 30 s.
    pub interval: Duration,
    /// Timeout of a probe; 0: 30 s.
    pub timeout: Duration,
    /// Time after the start during which failures do not count.
    pub start_period: Duration,
    /// Interval during the start period, until a probe succeeds; 0: 5 s, or `interval` if that is
    /// shorter.
    #[serde(default, skip_serializing_if = "is_default")]
    pub start_interval: Duration,
    /// Failures in a row until the container is unhealthy; 0: 3.
    pub retries: u32,
}

/// A health probe, which succeeds with exit code 0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HealthTest {
    /// Command line for `/bin/sh -c`.
    Shell(String),
    /// A command and its arguments.
    Exec(Vec<String>),
    /// No health check, even if the image has one.
    Off,
    /// The image's probe, if it has one.
    Image,
}

impl HealthTest {
    /// Returns the test in Docker's form: `[]`, `["NONE"]`, `["CMD", ...]` or `["CMD-SHELL", LINE]`.
    pub fn words(&self) -> Vec<String> {
        let words = |kind: &str, rest: &[String]| {
            std::iter::once(kind.to_owned()).chain(rest.iter().cloned()).collect()
        };
        match self {
            Self::Image => Vec::new(),
            Self::Off => words("NONE", &[]),
            Self::Shell(line) => words("CMD-SHELL", std::slice::from_ref(line)),
            Self::Exec(args) => words("CMD", args),
        }
    }

    /// Parses Docker's form.
    pub fn from_words(words: &[String]) -> Option<Self> {
        let Some((kind, rest)) = words.split_first() else { return Some(Self::Image) };
        match (kind.as_str(), rest) {
            ("NONE", []) => Some(Self::Off),
            ("CMD-SHELL", [line]) => Some(Self::Shell(line.clone())),
            ("CMD", args) if !args.is_empty() => Some(Self::Exec(args.to_vec())),
            _ => None,
        }
    }
}

impl Health {
    pub(super) fn check(&self) -> Result<(), Invalid> {
        let spans = [
            (Field::HealthInterval, self.interval),
            (Field::HealthTimeout, self.timeout),
            (Field::HealthStartPeriod, self.start_period),
            (Field::HealthStartInterval, self.start_interval),
        ];
        for (field, span) in spans {
            if (!span.is_zero() && span < HEALTH_SPAN_MIN) || span > HEALTH_SPAN_MAX {
                let reason = "must be 0, or from 1ms to 24h";
                return Err(Invalid::new(field, format!("{span:?}"), reason));
            }
        }
        let empty = match &self.test {
            HealthTest::Off | HealthTest::Image => false,
            HealthTest::Shell(line) => line.is_empty(),
            HealthTest::Exec(args) => args.first().is_none_or(String::is_empty),
        };
        if empty {
            return Err(Invalid::new(Field::HealthCmd, "", "a command is required"));
        }
        Ok(())
    }
}
