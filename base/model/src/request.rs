//! Identification of writes, so that a repeated request gets the first result.

use std::fmt;

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{
        self, MapAccess, SeqAccess, Unexpected, Visitor,
        value::{MapAccessDeserializer, SeqAccessDeserializer},
    },
};

use crate::id::RequestId;

/// ID of a write, with a digest of the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Named {
    /// ID chosen by the caller.
    pub id: RequestId,
    /// Digest of the request, unless the ID itself depends on the content.
    pub digest: Option<Digest>,
}

/// First eight bytes of the SHA-256 of a request: enough to tell two requests of one caller apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest(pub u64);

/// Older logs contain the ID alone.
impl<'de> Deserialize<'de> for Named {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NamedInLog)
    }
}

/// Deserializes either form without buffering. An untagged enum would buffer its input until it
/// knows the variant: a mebibyte for each level of nested lists, which takes only three bytes of
/// input.
struct NamedInLog;

#[derive(Deserialize)]
struct Both {
    id: RequestId,
    digest: Option<Digest>,
}

impl From<Both> for Named {
    fn from(Both { id, digest }: Both) -> Self {
        Self { id, digest }
    }
}

impl<'de> Visitor<'de> for NamedInLog {
    type Value = Named;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a request ID, alone or with a digest")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Named, E> {
        let id = RequestId::new(text).map(Named::from);
        id.ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Named, A::Error> {
        Both::deserialize(MapAccessDeserializer::new(map)).map(Named::from)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Named, A::Error> {
        Both::deserialize(SeqAccessDeserializer::new(list)).map(Named::from)
    }
}

impl From<RequestId> for Named {
    fn from(id: RequestId) -> Self {
        Self { id, digest: None }
    }
}
