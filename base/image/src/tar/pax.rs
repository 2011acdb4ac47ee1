//! Extended headers of PAX: records that replace fields of the next header.

use std::collections::BTreeMap;
use std::str::FromStr;

use nix::sys::time::TimeSpec;
use weft_pax::number;
use weft_pax::record::{ATTRIBUTE, Record};
use weft_pax::time::Time;

use super::Error;

#[derive(Debug, Default)]
pub(super) struct Pax(BTreeMap<Vec<u8>, Vec<u8>>);

const BAD: Error = Error::Pax(weft_pax::Error::Record);

impl Pax {
    pub(super) fn parse(bytes: &[u8]) -> Result<Pax, Error> {
        let mut records = BTreeMap::new();
        // Sparse format 0.0 repeats two keys, one pair for each piece.
        let mut map = Vec::new();
        for Record { key, value } in Record::parse_all(bytes)? {
            if key == b"GNU.sparse.offset" || key == b"GNU.sparse.numbytes" {
                map.push(value.to_owned());
            }
            records.insert(key.to_owned(), value.to_owned());
        }
        if !map.is_empty() {
            records.insert(b"GNU.sparse.map".to_vec(), map.join(&b','));
        }
        Ok(Pax(records))
    }

    pub(super) fn get(&self, key: &str) -> Option<&[u8]> {
        self.0.get(key.as_bytes()).map(Vec::as_slice)
    }

    /// Returns the value that replaces a field of the header. An empty one does not.
    pub(super) fn field(&self, key: &str) -> Option<&[u8]> {
        self.get(key).filter(|value| !value.is_empty())
    }

    pub(super) fn number<T: FromStr>(&self, key: &str) -> Result<Option<T>, Error> {
        self.field(key).map(|value| number(value).ok_or(BAD)).transpose()
    }

    pub(super) fn mtime(&self) -> Result<Option<TimeSpec>, Error> {
        let time = self.field("mtime").map(|value| Time::parse(value).ok_or(BAD)).transpose()?;
        Ok(time.map(|time| TimeSpec::new(time.seconds, time.nanos.into())))
    }

    /// Returns names and values of the extended attributes.
    pub(super) fn xattrs(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let named = self.0.iter().filter_map(|(key, value)| {
            Some((key.strip_prefix(ATTRIBUTE)?.to_owned(), value.clone()))
        });
        named.collect()
    }
}
