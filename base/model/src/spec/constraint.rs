//! Placement constraints, as in Docker: `node.labels.zone==a`, `node.role!=manager`; and on the
//! services that a node runs: `service==db`.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use super::{Field, Invalid};

const OPERATORS: &str = "the operator must be == or !=";

/// A condition on the node of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Constraint {
    pub(crate) key: Key,
    pub(crate) equal: Comparison,
    pub(crate) value: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    Id,
    Hostname,
    Ip,
    Role,
    Os,
    Arch,
    Label(String),
    EngineLabel(String),
    Service,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    Equal,
    NotEqual,
}

/// How a task is placed relative to those of another service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Affinity {
    /// `service==NAME`
    Beside,
    /// `service!=NAME`
    Apart,
}

impl Constraint {
    /// Refuses in new input what Swarm refuses. Parsing does not, because it also reads stored specs.
    pub fn check(&self) -> Result<(), Invalid> {
        let refusal = |reason: String| Err(invalid(&self.to_string(), &reason));
        if self.value.starts_with('=') {
            return refusal(OPERATORS.to_owned());
        }
        // Unlike in Swarm, each label that a node can have may be named, whatever its characters.
        if let Key::Label(label) | Key::EngineLabel(label) = &self.key {
            let has_operator = |text: &str| text.contains("==") || text.contains("!=");
            return match has_operator(label) || has_operator(&self.value) {
                true => refusal("has two operators; give one constraint for each".to_owned()),
                false => Ok(()),
            };
        }
        let is_allowed = |c: char| {
            c.is_ascii_alphanumeric() || c.is_ascii_whitespace() || r":-_.*()?+[]\^$|/".contains(c)
        };
        match self.value.chars().find(|c| !is_allowed(*c)) {
            Some(other) => refusal(format!("the value must not contain {other:?}")),
            None => Ok(()),
        }
    }

    pub(crate) fn affinity(&self) -> Option<(Affinity, &str)> {
        let affinity = match self.equal {
            Comparison::Equal => Affinity::Beside,
            Comparison::NotEqual => Affinity::Apart,
        };
        (self.key == Key::Service).then_some((affinity, &self.value))
    }

    /// Returns whether the condition concerns the node itself, and not its services.
    pub fn is_on_node(&self) -> bool {
        self.key != Key::Service
    }

    /// Returns whether the condition selects one node by its name, ID or address.
    pub fn names_node(&self) -> bool {
        let is_identity = matches!(self.key, Key::Id | Key::Hostname | Key::Ip);
        is_identity && self.equal == Comparison::Equal && !self.value.contains('/')
    }

    /// Returns whether the condition selects particular nodes, by name or label, and not a kind of node.
    pub fn pins(&self) -> bool {
        let is_label = matches!(self.key, Key::Label(_) | Key::EngineLabel(_));
        self.names_node() || (is_label && self.equal == Comparison::Equal)
    }
}

impl FromStr for Constraint {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let invalid = |reason: &str| invalid(text, reason);
        let (key, equal, value) = match (text.split_once("=="), text.split_once("!=")) {
            (Some((key, value)), _) => (key, Comparison::Equal, value),
            (None, Some((key, value))) => (key, Comparison::NotEqual, value),
            (None, None) => return Err(invalid("expected KEY==VALUE or KEY!=VALUE")),
        };
        let (key, value) = (key.trim(), value.trim());
        if value.is_empty() {
            return Err(invalid("has no value"));
        }
        // It is stored without the spaces, and would then be parsed differently.
        if key.ends_with('=') || (equal == Comparison::NotEqual && value.starts_with('=')) {
            return Err(invalid(OPERATORS));
        }
        let lower = key.to_ascii_lowercase();
        // Only the label itself is case-sensitive.
        let label = |prefix: &str| {
            let is_label = lower.starts_with(prefix) && lower.len() > prefix.len();
            is_label.then(|| key[prefix.len()..].to_owned())
        };
        let key = match lower.as_str() {
            "node.id" => Key::Id,
            "node.hostname" => Key::Hostname,
            "node.ip" => Key::Ip,
            "node.role" => Key::Role,
            "node.platform.os" => Key::Os,
            "node.platform.arch" => Key::Arch,
            "service" => Key::Service,
            _ => match (label("node.labels."), label("engine.labels.")) {
                (Some(label), _) => Key::Label(label),
                (None, Some(label)) => Key::EngineLabel(label),
                (None, None) => {
                    return Err(invalid(
                        "unknown key: must be service, node.id, node.hostname, node.ip, node.role, \
                         node.platform.os, node.platform.arch, node.labels.KEY or engine.labels.KEY",
                    ));
                }
            },
        };
        Ok(Self { key, equal, value: value.to_owned() })
    }
}

fn invalid(text: &str, reason: &str) -> Invalid {
    Invalid::new(Field::Constraint, text, reason)
        .hint("write it as node.labels.KEY==VALUE or node.role!=manager")
}

impl fmt::Display for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.key {
            Key::Id => f.write_str("node.id"),
            Key::Hostname => f.write_str("node.hostname"),
            Key::Ip => f.write_str("node.ip"),
            Key::Role => f.write_str("node.role"),
            Key::Os => f.write_str("node.platform.os"),
            Key::Arch => f.write_str("node.platform.arch"),
            Key::Service => f.write_str("service"),
            Key::Label(label) => write!(f, "node.labels.{label}"),
            Key::EngineLabel(label) => write!(f, "engine.labels.{label}"),
        }?;
        f.write_str(match self.equal {
            Comparison::Equal => "==",
            Comparison::NotEqual => "!=",
        })?;
        f.write_str(&self.value)
    }
}

impl Serialize for Constraint {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Constraint {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_prints() {
        for text in [
            "node.labels.Zone==a",
            "engine.labels.Disk!=ssd",
            "node.role!=manager",
            "node.ip==10.0.0.0/8",
        ] {
            assert_eq!(text.parse::<Constraint>().unwrap().to_string(), text);
        }
        assert_eq!(
            "Node.Hostname == n1".parse::<Constraint>().unwrap().to_string(),
            "node.hostname==n1"
        );
        for bad in ["", "node.role", "node.labels.==x", "engine.labels.==x", "role==x", "node.id=="]
        {
            assert!(bad.parse::<Constraint>().is_err(), "{bad}");
        }
    }

    #[test]
    fn what_swarm_refuses_is_no_new_input_but_still_loads() {
        for (text, reason) in [
            ("node.role===x", OPERATORS),
            ("node.labels.a===x", OPERATORS),
            ("node.role!=\"manager\"", "must not contain '\"'"),
            ("node.hostname==a,b", "must not contain ','"),
            ("node.labels.a==b && node.role==worker", "two operators"),
            ("node.labels.a!=b==c", "two operators"),
        ] {
            let stored: Constraint = serde_json::from_value(text.into()).unwrap();
            assert_eq!(stored.to_string(), text);
            assert!(stored.check().is_err_and(|it| it.reason.contains(reason)), "{text}");
        }
        for text in ["node.ip!=fd00::/8", "node.hostname==a-1.b", "engine.labels.a/b==Café, k=v"] {
            assert_eq!(text.parse::<Constraint>().unwrap().check(), Ok(()));
        }
    }

    #[test]
    fn every_accepted_text_is_read_back_from_its_stored_form() {
        let mut texts = vec!["node.role".to_owned(), "node.labels.".to_owned()];
        for _ in 0..7 {
            let longer = |text: &String| ['=', '!', ' ', 'a'].map(|next| format!("{text}{next}"));
            texts = texts.iter().flat_map(longer).collect();
        }
        let accepted: Vec<Constraint> = texts.iter().filter_map(|text| text.parse().ok()).collect();
        assert!(!accepted.is_empty());
        for constraint in accepted {
            assert_eq!(constraint.to_string().parse(), Ok(constraint));
        }
    }
}
