//! Restart policy of a container of `weft run`.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use super::protocol::InvalidWord;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Restart {
    #[default]
    No,
    /// Restart after an exit code other than 0.
    OnFailure {
        /// Maximum restarts in a row; 0: unlimited.
        max: u32,
    },
    /// Always restart, also when the daemon starts, even if the container was stopped manually.
    Always,
    /// Always restart, also when the daemon starts, unless the container was stopped manually.
    UnlessStopped,
}

impl Restart {
    /// Returns whether to restart a container that exited with `exit_code`, after `restarts`
    /// automatic restarts since its last manual start.
    pub fn follows(self, exit_code: i32, restarts: u32) -> bool {
        match self {
            Self::No => false,
            Self::OnFailure { max } => exit_code != 0 && (max == 0 || restarts < max),
            Self::Always | Self::UnlessStopped => true,
        }
    }
}

impl fmt::Display for Restart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::No => f.write_str("no"),
            Self::OnFailure { max: 0 } => f.write_str("on-failure"),
            Self::OnFailure { max } => write!(f, "on-failure:{max}"),
            Self::Always => f.write_str("always"),
            Self::UnlessStopped => f.write_str("unless-stopped"),
        }
    }
}

impl FromStr for Restart {
    type Err = InvalidWord;

    /// Parses a restart policy in Docker's syntax.
    fn from_str(text: &str) -> Result<Self, InvalidWord> {
        let bad = InvalidWord("no, on-failure[:MAX], always or unless-stopped");
        match text.split_once(':') {
            None => match text {
                "no" => Ok(Self::No),
                "always" => Ok(Self::Always),
                "unless-stopped" => Ok(Self::UnlessStopped),
                "on-failure" => Ok(Self::OnFailure { max: 0 }),
                _ => Err(bad),
            },
            Some(("on-failure", max))
                if !max.is_empty() && max.bytes().all(|byte| byte.is_ascii_digit()) =>
            {
                max.parse().map(|max| Self::OnFailure { max }).map_err(|_| bad)
            }
            Some(_) => Err(bad),
        }
    }
}
