//! Entry points of the fuzzer into private parsers. Not part of the interface.

use std::{fs::File, io, path::Path};

use http::{HeaderMap, HeaderValue, header};

use crate::{
    auth,
    registry::challenge,
    store::{Error, Store},
    tar::{Limits, recipe},
};

/// Opens a store that refuses large layers, so that each input ends quickly.
pub fn store(dir: &Path) -> Result<Store, Error> {
    let mut store = Store::open(dir)?;
    store.limits = Limits { size: 1 << 20, entries: 1_000, ..Limits::LAYER };
    Ok(store)
}

/// Follows uncompressed records of a recipe for the files in `dir`.
pub fn recipe(records: &[u8], dir: &Path) -> io::Result<()> {
    let packed = zstd::encode_all(records, 1)?;
    recipe::rebuild(&packed[..], &File::open(dir)?.into(), &dir.join("kept"), &mut io::sink())
}

/// Reads a value as each header of a registry that has a parser.
pub fn headers(value: &[u8]) {
    let Ok(value) = HeaderValue::from_bytes(value) else { return };
    let names = [header::WWW_AUTHENTICATE, header::RETRY_AFTER];
    let headers: HeaderMap = names.into_iter().map(|name| (name, value.clone())).collect();
    let _ = (challenge::best(&headers), weft_http::retry_after(&headers));
}

/// Reads an entry of `auths` in Docker's configuration file.
pub fn credentials(json: &[u8]) -> Option<auth::Credentials> {
    auth::file::from_entry(&serde_json::from_slice(json).ok()?).ok()?
}
