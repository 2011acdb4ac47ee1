//! The tasks of a service that count as near to a client.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use super::{Field, Invalid};

const NODE: &str = "node";
const LABELS: &str = "node.labels.";
/// Maximum length of the key of a label, in bytes.
const KEY_MAX: usize = 4_096;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Near {
    /// Tasks on the client's node.
    Node,
    /// Tasks on nodes that have the same value of this label as the client's node.
    Label(String),
}

impl fmt::Display for Near {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node => f.write_str(NODE),
            Self::Label(key) => write!(f, "{LABELS}{key}"),
        }
    }
}

/// Parses `node`, `KEY` or `node.labels.KEY`. Only the key is case-sensitive.
impl FromStr for Near {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let invalid = |reason: &str| {
            let hint = "write node, or the key of a node label such as zone";
            Err(Invalid::new(Field::PreferNear, text, reason).hint(hint))
        };
        let lower = text.to_ascii_lowercase();
        if lower == NODE {
            return Ok(Self::Node);
        }
        let key = if lower.starts_with(LABELS) {
            &text[LABELS.len()..]
        } else if lower.starts_with("node.") || lower.starts_with("engine.labels.") {
            return invalid("only the node and its labels can be compared");
        } else {
            text
        };
        if key.is_empty() || key.len() > KEY_MAX {
            return invalid(&format!("the key of a label has 1 to {KEY_MAX} bytes"));
        }
        if key.contains('=') {
            return invalid("a label is named without a value");
        }
        Ok(Self::Label(key.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_and_labels_are_read_and_written_back() {
        for (text, shown) in [
            ("Node", "node"),
            ("Zone", "node.labels.Zone"),
            ("NODE.labels.node", "node.labels.node"),
            ("com.example/rack", "node.labels.com.example/rack"),
        ] {
            let near: Near = text.parse().unwrap();
            assert_eq!(near.to_string(), shown);
            assert_eq!(shown.parse(), Ok(near));
        }
        for bad in ["", "node.labels.", "node.role", "engine.labels.a", "zone=a"] {
            assert_eq!(bad.parse::<Near>().unwrap_err().field, Field::PreferNear, "{bad}");
        }
    }
}
