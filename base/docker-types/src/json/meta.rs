//! The keys that all objects of a cluster have, and Docker's durations.

use std::time::Duration;

use weft_proto::v1;

use crate::{
    object::Labels,
    objects,
    protobuf::{ProtoDuration, duration, nanos},
    text::time::rfc3339,
};

objects! {
    pub struct Meta: Read {
        "Version" version: Version,
        "CreatedAt" created_at: String,
        "UpdatedAt" updated_at: String,
    }

    pub struct Version: Read {
        "Index" index: u64,
    }

    /// A driver for logs or volumes.
    pub struct Driver: Read {
        "Name" name: String,
        "Options" options: Labels,
    }
}

impl Meta {
    pub fn new(meta: Option<&v1::Meta>) -> Self {
        let v1::Meta { version, created_at, updated_at } = meta.copied().unwrap_or_default();
        Self {
            version: Version { index: version },
            created_at: rfc3339(created_at.as_ref()),
            updated_at: rfc3339(updated_at.as_ref()),
        }
    }
}

/// The reader of an object.
#[derive(Debug, Clone, Copy)]
pub enum View<'a> {
    /// `weft inspect`, which also shows the settings that only Weft has.
    Inspect,
    /// A client of the Engine API, which sends back what it has read. It sees every setting that a
    /// request replaces and no other, and finds networks by the IDs that they have in this list.
    Api(&'a [v1::Network]),
}

impl View<'_> {
    pub(crate) fn is_api(self) -> bool {
        matches!(self, Self::Api(_))
    }

    /// Returns whether the field with this path is not shown, because a client of the API has not sent it.
    pub(crate) fn leaves_out(self, spec: &v1::ServiceSpec, path: &str) -> bool {
        self.is_api() && spec.unsent.iter().any(|unsent| unsent == path)
    }

    /// Returns a value that only `weft inspect` shows.
    pub(crate) fn own<T>(self, value: T) -> Option<T> {
        (!self.is_api()).then_some(value)
    }

    /// Returns a value that the Engine API leaves out if it is zero.
    pub(crate) fn sparse<T: Default + PartialEq>(self, value: T) -> Option<T> {
        (!self.is_api() || value != T::default()).then_some(value)
    }
}

/// Converts a duration to nanoseconds. Protobuf's durations can exceed Go's 292 years.
pub fn nanoseconds(span: Option<ProtoDuration>) -> u64 {
    nanos(span.as_ref()).clamp(0, i64::MAX.into()) as u64
}

/// Converts nanoseconds to a duration.
pub(crate) fn span(nanos: Option<u64>) -> Option<ProtoDuration> {
    nanos.map(|nanos| duration(Duration::from_nanos(nanos)))
}

/// Converts nanoseconds whose zero means the default.
pub(crate) fn nonzero_span(nanos: Option<u64>) -> Option<ProtoDuration> {
    span(nanos.filter(|nanos| *nanos != 0))
}
