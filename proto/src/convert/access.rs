//! The headers with which any call may ask for an opening, and its answer tells what it has opened and closed.

use prost::Message as _;
use tonic::{
    codegen::http::HeaderMap,
    metadata::{MetadataMap, MetadataValue},
};

use crate::v1::AccessChange;

/// Metadata entry with what a call asks for explicitly: these words, separated by commas.
pub const ALLOW: &str = "weft-allow";
pub const OPEN_ACCESS: &str = "open-access";
pub const OVERWRITE_SECRETS: &str = "overwrite-secrets";

pub const SHARE_VOLUMES: &str = "share-volumes";
/// Metadata entry with a name that the calls of one release share.
pub const BATCH: &str = "weft-batch";

const HEADER: &str = "weft-access-bin";
/// Some libraries refuse more than 8 KiB of headers.
const BYTES_MAX: usize = 3_000;
const SERVICES_MAX: usize = 16;

/// Adds a change that the state has from `revision` on, unless the headers are those of an error.
pub fn attach(headers: &mut HeaderMap, change: &AccessChange, revision: u64) {
    if headers.contains_key("grpc-status") {
        return;
    }
    let mut change = change.clone();
    if let Some(restricted) = &mut change.restricted {
        restricted.revision = revision;
        if restricted.services.len() > SERVICES_MAX {
            restricted.services = vec!["*".to_owned()];
        }
    }
    let count = change.notices.len();
    while change.encoded_len() > BYTES_MAX && change.notices.pop().is_some() {}
    if change.notices.len() < count {
        change.notices.push(format!("this opens access in {count} ways, which weft audit lists"));
    }
    let mut metadata = MetadataMap::new();
    metadata.insert_bin(HEADER, MetadataValue::from_bytes(&change.encode_to_vec()));
    headers.extend(metadata.into_headers());
}

pub fn of_answer(metadata: &MetadataMap) -> Option<AccessChange> {
    AccessChange::decode(metadata.get_bin(HEADER)?.to_bytes().ok()?).ok()
}
