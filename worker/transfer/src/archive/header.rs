//! The header of an entry, with its pax records.

use tar::EntryType;
use weft_pax::record::{ATTRIBUTE, Record};
use weft_pax::{number, padding, time};

use crate::attributes::{Attributes, Time};
use crate::error::{Result, invalid};

pub(super) const RECORD: usize = weft_pax::BLOCK;

pub(super) struct Header {
    pub kind: EntryType,
    pub path: Vec<u8>,
    pub link: Vec<u8>,
    /// Bytes that follow in the archive.
    pub stored: u64,
    /// Size of a file with holes. Its bytes begin with a list of its ranges.
    pub sparse: Option<u64>,
    pub attributes: Attributes,
}

impl Header {
    pub(super) fn new(kind: EntryType, path: Vec<u8>, attributes: Attributes) -> Self {
        Self { kind, path, link: Vec::new(), stored: 0, sparse: None, attributes }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let Attributes { user, group, mode, modified, extended } = &self.attributes;
        let (mut fixed, mut records) = (tar::Header::new_ustar(), Vec::new());
        let mut add = |key: &[u8], value: &[u8]| records.extend(Record { key, value }.encode());
        if let Some(size) = self.sparse {
            add(b"GNU.sparse.major", b"1");
            add(b"GNU.sparse.minor", b"0");
            add(b"GNU.sparse.name", &self.path);
            add(b"GNU.sparse.realsize", size.to_string().as_bytes());
            // A tar that does not know the extension must not take the bytes for the file.
            fill(&mut fixed.as_old_mut().name, &[b"GNUSparseFile.0/", &self.path[..]].concat());
        } else if !fill(&mut fixed.as_old_mut().name, &self.path) {
            add(b"path", &self.path);
        }
        if !fill(&mut fixed.as_old_mut().linkname, &self.link) {
            add(b"linkpath", &self.link);
        }
        if modified.0 < 0 || modified.1 != 0 {
            let time = time::Time { seconds: modified.0, nanos: modified.1 };
            add(b"mtime", time.to_string().as_bytes());
        }
        for (name, value) in extended {
            add(&[ATTRIBUTE, &escape(name)].concat(), value);
        }
        fixed.set_uid((*user).into());
        fixed.set_gid((*group).into());
        fixed.set_mode(*mode);
        fixed.set_mtime(modified.0.max(0).cast_unsigned());
        let seal = |mut header: tar::Header, kind, size| {
            header.set_entry_type(kind);
            header.set_size(size);
            header.set_cksum();
            *header.as_bytes()
        };
        let entry = seal(fixed.clone(), self.kind, self.stored);
        if records.is_empty() {
            return entry.to_vec();
        }
        fill(&mut fixed.as_old_mut().name, b"PaxHeader");
        let length = records.len() as u64;
        [&seal(fixed, EntryType::XHeader, length), &records[..], padding(length), &entry].concat()
    }

    pub(super) fn decode(block: &[u8; RECORD], records: &[u8]) -> Result<Self> {
        let damaged = || invalid("a header cannot be read");
        let mut header = Self::fixed(tar::Header::from_byte_slice(block)).ok_or_else(damaged)?;
        for record in Record::parse_all(records)? {
            header.apply(record).ok_or_else(damaged)?;
        }
        Ok(header)
    }

    fn fixed(fixed: &tar::Header) -> Option<Self> {
        let mut sealed = fixed.clone();
        sealed.set_cksum();
        if sealed.as_bytes() != fixed.as_bytes() {
            return None;
        }
        let attributes = Attributes {
            user: fixed.uid().ok()?.try_into().ok()?,
            group: fixed.gid().ok()?.try_into().ok()?,
            mode: fixed.mode().ok()?,
            modified: Time(fixed.mtime().ok()?.try_into().ok()?, 0),
            extended: Vec::new(),
        };
        Some(Self {
            link: fixed.link_name_bytes().unwrap_or_default().into_owned(),
            stored: fixed.entry_size().ok()?,
            ..Self::new(fixed.entry_type(), fixed.path_bytes().into_owned(), attributes)
        })
    }

    fn apply(&mut self, Record { key, value }: Record<'_>) -> Option<()> {
        match key {
            b"path" | b"GNU.sparse.name" => self.path = value.to_vec(),
            b"linkpath" => self.link = value.to_vec(),
            b"mtime" => {
                let time::Time { seconds, nanos } = time::Time::parse(value)?;
                self.attributes.modified = Time(seconds, nanos);
            }
            b"GNU.sparse.realsize" => self.sparse = Some(number(value)?),
            b"GNU.sparse.major" | b"GNU.sparse.minor" => {}
            _ => {
                let name = unescape(key.strip_prefix(ATTRIBUTE)?);
                self.attributes.extended.push((name.into(), value.to_vec().into()));
            }
        }
        Some(())
    }
}

/// Returns whether all of `text` fits.
fn fill(field: &mut [u8; 100], text: &[u8]) -> bool {
    let length = text.len().min(field.len());
    *field = [0; 100];
    field[..length].copy_from_slice(&text[..length]);
    length == text.len()
}

/// Writes the name of an attribute as GNU tar does.
fn escape(name: &[u8]) -> Vec<u8> {
    let escaped = name.chunks(1).map(|byte| match byte {
        b"%" => b"%25",
        b"=" => b"%3D",
        _ => byte,
    });
    escaped.flatten().copied().collect()
}

fn unescape(mut text: &[u8]) -> Vec<u8> {
    let mut name = Vec::new();
    loop {
        let (byte, rest) = match text {
            [] => return name,
            [b'%', b'2', b'5', rest @ ..] => (b'%', rest),
            [b'%', b'3', b'D', rest @ ..] => (b'=', rest),
            [byte, rest @ ..] => (*byte, rest),
        };
        name.push(byte);
        text = rest;
    }
}
