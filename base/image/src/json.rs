//! Reads JSON as Go's `encoding/json` does, because the authors of images, registries and profiles
//! test them only with programs in Go.
//!
//! - The names of a structure's fields match in any letter case. The keys of a map stay as written.
//! - `null` is the zero value of any type.
//! - A key may be repeated. The last value counts, and objects are merged.
//! - Invalid UTF-8 and halves of surrogate pairs become U+FFFD.
//!
//! The first three rules do not reach into `#[serde(flatten)]` and `#[serde(untagged)]`, for which
//! serde does not name the fields.

mod tree;
mod typed;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
pub use serde_json::Error;

use tree::Node;
use typed::Values;

/// Parses a whole document, like `json.Unmarshal`.
pub fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    T::deserialize(Values::one(&Node::parse(bytes)?))
}

pub fn from_value<T: DeserializeOwned>(value: serde_json::Value) -> Result<T, Error> {
    T::deserialize(Values::one(&Node::deserialize(value)?))
}

/// Whether Go takes the key for the name of a field, which must be ASCII.
pub fn names_field(key: &str, field: &str) -> bool {
    let fold = |letter: char| match letter {
        // The Kelvin sign and the long s are the only other letters that fold to ASCII.
        '\u{212a}' => 'k',
        '\u{17f}' => 's',
        letter => letter.to_ascii_lowercase(),
    };
    key.chars().map(fold).eq(field.chars().map(fold))
}

/// Reads a list of strings, or a single string instead, as Docker does for commands.
pub(crate) fn words<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    match Node::deserialize(deserializer)? {
        Node::String(word) => Ok(vec![word]),
        list => Vec::deserialize(Values::one(&list)).map_err(serde::de::Error::custom),
    }
}

#[cfg(test)]
mod tests;
