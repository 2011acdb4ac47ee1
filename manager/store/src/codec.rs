//! Encoding and decoding.
//!
//! Values are encoded as MessagePack with field *names*, so that a later version can add fields and
//! an earlier one skip them. On disk, a header and a CRC-32 over everything surround them, so that
//! a flipped bit or a truncated file is detected before anything is decoded.

use serde::Serialize;
use serde::de::DeserializeOwned;
use weft_proto::msgpack;

/// Bytes that cannot be encoded or decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    #[error("cannot encode {what}: {reason}")]
    Encode { what: &'static str, reason: String },
    #[error("cannot decode {what}: {reason}")]
    Decode { what: &'static str, reason: String },
    #[error(
        "{what} has the field {field}, which Weft {version} does not support: it was written by a later release"
    )]
    Unknown { what: &'static str, field: String, version: &'static str },
    #[error("{what} is truncated: it has {got} bytes, and its frame alone has {need}")]
    Short { what: &'static str, got: usize, need: usize },
    #[error("{what} is not a file of this type: its magic number is wrong")]
    WrongKind { what: &'static str },
    #[error("{what} has format {got}, and this version supports {known}")]
    WrongFormat { what: &'static str, got: u32, known: u32 },
    #[error("{what} is damaged: checksum {stored:08x} stored, {computed:08x} computed")]
    Damaged { what: &'static str, stored: u32, computed: u32 },
}

/// A type of sealed file: its name in messages, magic number and format version.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    pub what: &'static str,
    pub magic: [u8; 8],
    pub format: u32,
}

/// Length of the magic number and format version.
const HEADER: usize = 8 + 4;
/// Length of the trailing CRC-32.
const TRAILER: usize = 4;

/// Encodes `value` with named fields.
pub fn encode<T: Serialize>(what: &'static str, value: &T) -> Result<Vec<u8>, CodecError> {
    rmp_serde::to_vec_named(value)
        .map_err(|error| CodecError::Encode { what, reason: error.to_string() })
}

/// Decodes the output of [`encode`].
pub fn decode<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, CodecError> {
    msgpack::decode(bytes).map_err(|error| CodecError::Decode { what, reason: error.to_string() })
}

/// Field of a node in which unknown parts may be skipped: the node sends it again in each session.
const REPEATED: &str = "description";

/// Decodes the output of [`encode`], and refuses unknown fields that are not `retired`. Skipping them
/// would make this manager's state differ from those of the others.
pub fn decode_whole<T: DeserializeOwned>(
    what: &'static str,
    bytes: &[u8],
    retired: &[&str],
) -> Result<T, CodecError> {
    let mut unknown = None;
    let value = msgpack::decode_reporting(bytes, &mut |path| {
        if !path.contains(&REPEATED) && path.last().is_none_or(|name| !retired.contains(name)) {
            unknown.get_or_insert_with(|| path.join("."));
        }
    })
    .map_err(|error| CodecError::Decode { what, reason: error.to_string() })?;
    let version = env!("CARGO_PKG_VERSION");
    unknown.map_or(Ok(value), |field| Err(CodecError::Unknown { what, field, version }))
}

/// Adds a header and checksum to `body`.
pub fn seal(kind: Kind, body: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(HEADER + body.len() + TRAILER);
    out.extend_from_slice(&kind.magic);
    out.extend_from_slice(&kind.format.to_be_bytes());
    out.extend_from_slice(body);
    let sum = crc32fast::hash(&out);
    out.extend_from_slice(&sum.to_be_bytes());
    out
}

/// Checks a sealed file and returns its body.
pub fn unseal(kind: Kind, sealed: &[u8]) -> Result<&[u8], CodecError> {
    let what = kind.what;
    let need = HEADER + TRAILER;
    if sealed.len() < need {
        return Err(CodecError::Short { what, got: sealed.len(), need });
    }
    let (covered, trailer) = sealed.split_at(sealed.len() - TRAILER);
    let stored = be_u32(trailer);
    let computed = crc32fast::hash(covered);
    if covered[..8] != kind.magic {
        return Err(CodecError::WrongKind { what });
    }
    if stored != computed {
        return Err(CodecError::Damaged { what, stored, computed });
    }
    let got = be_u32(&covered[8..HEADER]);
    if got != kind.format {
        return Err(CodecError::WrongFormat { what, got, known: kind.format });
    }
    Ok(&covered[HEADER..])
}

fn be_u32(bytes: &[u8]) -> u32 {
    bytes.iter().take(4).fold(0, |sum, byte| (sum << 8) | u32::from(*byte))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde::Deserialize;

    use super::*;
    use crate::types::{Blob, Entry, Payload, log_id};

    const KIND: Kind = Kind { what: "a test file", magic: *b"WEFTTEST", format: 3 };

    proptest! {
        #[test]
        fn sealed_files_round_trip(body: Vec<u8>) {
            let sealed = seal(KIND, &body);
            prop_assert_eq!(unseal(KIND, &sealed), Ok(body.as_slice()));
        }

        #[test]
        fn every_flipped_bit_is_detected(body: Vec<u8>, at: prop::sample::Index, bit in 0_u8..8) {
            let mut sealed = seal(KIND, &body);
            let at = at.index(sealed.len());
            sealed[at] ^= 1 << bit;
            prop_assert!(unseal(KIND, &sealed).is_err());
        }

        #[test]
        fn every_truncation_is_detected(body: Vec<u8>, at: prop::sample::Index) {
            let sealed = seal(KIND, &body);
            prop_assert!(unseal(KIND, &sealed[..at.index(sealed.len())]).is_err());
        }

        #[test]
        fn entries_round_trip(term in 0_u64..9, index: u64, body: Vec<u8>) {
            let entry = Entry { log_id: log_id(term, index), payload: Payload::Normal(Blob(body.into())) };
            let bytes = encode("an entry", &entry).expect("encodes");
            prop_assert_eq!(decode::<Entry>("an entry", &bytes), Ok(entry));
        }

        #[test]
        fn random_bytes_do_not_panic(bytes: Vec<u8>) {
            let _ = decode::<Entry>("an entry", &bytes);
            prop_assert!(unseal(KIND, &bytes).is_err());
        }
    }

    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    struct Old {
        name: String,
    }

    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    struct New {
        #[serde(default)]
        extra: u32,
        name: String,
    }

    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    struct Node<T> {
        description: T,
    }

    #[test]
    fn a_field_can_be_added() {
        let new = encode("new", &New { extra: 4, name: "n".into() }).expect("encodes");
        assert_eq!(decode::<Old>("old", &new), Ok(Old { name: "n".into() }));
        let old = encode("old", &Old { name: "o".into() }).expect("encodes");
        assert_eq!(decode::<New>("new", &old), Ok(New { extra: 0, name: "o".into() }));
        assert_eq!(decode_whole::<New>("new", &old, &[]), Ok(New { extra: 0, name: "o".into() }));
        assert_eq!(decode_whole::<Old>("old", &new, &["extra"]), Ok(Old { name: "n".into() }));
        let refused = decode_whole::<Old>("old", &new, &["other"]);
        assert!(
            matches!(&refused, Err(CodecError::Unknown { field, .. }) if field == "extra"),
            "{refused:?}"
        );
        let described = encode("a node", &Node { description: New { extra: 4, name: "n".into() } });
        let described = decode_whole::<Node<Old>>("a node", &described.expect("encodes"), &[]);
        assert_eq!(described, Ok(Node { description: Old { name: "n".into() } }));
    }
}
