//! Process and IPC namespaces that a container shares.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Field, Invalid};
use crate::id::ContainerId;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Namespace {
    #[default]
    Own,
    /// An IPC namespace of its own, without /dev/shm.
    None,
    Host,
    Container(ContainerId),
}

impl Namespace {
    /// Parses [`Field::Pid`] or [`Field::Ipc`], in which the node has replaced a name by the ID.
    ///
    /// # Errors
    /// If the field has no such mode.
    pub fn parse(field: Field, text: &str) -> Result<Self, Invalid> {
        if let Some(id) = text.strip_prefix("container:") {
            return id.parse().map(Self::Container).map_err(|_| not_for_services(field, text));
        }
        match (&field, text.to_ascii_lowercase().as_str()) {
            (_, "" | "private") | (Field::Ipc, "shareable") => Ok(Self::Own),
            (_, "host") => Ok(Self::Host),
            (Field::Ipc, "none") => Ok(Self::None),
            (Field::Ipc, _) => Err(Invalid::new(
                field,
                text,
                "must be private, shareable, none, host or container:NAME",
            )),
            _ => Err(Invalid::new(field, text, "must be host or container:NAME")),
        }
    }

    pub fn is_shared(self) -> bool {
        matches!(self, Self::Host | Self::Container(_))
    }

    /// Rejects the namespace of another container, which exists on one node only.
    pub(super) fn check_for_any_node(self, field: Field) -> Result<(), Invalid> {
        match self {
            Self::Container(_) => Err(not_for_services(field, self)),
            Self::Own | Self::None | Self::Host => Ok(()),
        }
    }
}

impl fmt::Display for Namespace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Own => Ok(()),
            Self::None => f.write_str("none"),
            Self::Host => f.write_str("host"),
            Self::Container(id) => write!(f, "container:{id}"),
        }
    }
}

fn not_for_services(field: Field, value: impl ToString) -> Invalid {
    Invalid::new(field, value, "a service cannot share a namespace of a container")
}
