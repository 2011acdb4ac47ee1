//! IDs of containers.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Maximum length of an ID, which is used as a file name, a cgroup name and an argument.
const MAX_ID: usize = 64;

/// A container ID: 1 to 64 characters of `[A-Za-z0-9_.-]`, starting with a letter or digit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ContainerId(String);

impl ContainerId {
    /// # Errors
    /// If the text is no such ID.
    pub fn new(text: impl Into<String>) -> Result<Self, BadId> {
        let text = text.into();
        let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
        let first = text.chars().next().is_some_and(|c| c.is_ascii_alphanumeric());
        if first && text.len() <= MAX_ID && text.chars().all(good) {
            Ok(Self(text))
        } else {
            Err(BadId(text))
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Returns whether a text has the form of the IDs and names that Weft draws.
pub(crate) fn is_random(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

impl fmt::Display for ContainerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl TryFrom<String> for ContainerId {
    type Error = BadId;
    fn try_from(text: String) -> Result<Self, BadId> {
        Self::new(text)
    }
}

impl From<ContainerId> for String {
    fn from(id: ContainerId) -> Self {
        id.0
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "invalid container ID {0:?}: expected 1 to 64 of A-Z a-z 0-9 _ . -, starting with a letter or digit"
)]
pub struct BadId(String);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_valid_file_names() {
        for good in ["a", "A9_.-", &"x".repeat(64)] {
            assert!(ContainerId::new(good).is_ok(), "{good}");
        }
        for bad in ["", ".", "..", "-a", "a/b", "a b", "é", "a\n", &"x".repeat(65)] {
            assert!(ContainerId::new(bad).is_err(), "{bad}");
        }
    }
}
