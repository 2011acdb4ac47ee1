//! The header of an entry, with its pax records. The `tar` crate only handles the fixed fields:
//! its reader cuts records at line feeds, which names and ACLs may contain.

use std::str::FromStr;

use tar::EntryType;

use crate::attributes::{Attributes, Time};
use crate::error::{Result, invalid};

pub(super) const RECORD: usize = 512;
const ATTRIBUTE: &[u8] = b"SCHILY.xattr.";
const SECOND: i128 = 1_000_000_000;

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

pub(super) fn padding(length: u64) -> &'static [u8] {
    &[0; RECORD][..(length.wrapping_neg() % RECORD as u64) as usize]
}

impl Header {
    pub(super) fn new(kind: EntryType, path: Vec<u8>, attributes: Attributes) -> Self {
        Self { kind, path, link: Vec::new(), stored: 0, sparse: None, attributes }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let Attributes { user, group, mode, modified, extended } = &self.attributes;
        let (mut fixed, mut records) = (tar::Header::new_ustar(), Vec::new());
        let mut add = |key: &[u8], value: &[u8]| add_record(&mut records, key, value);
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
            add(b"mtime", time_text(*modified).as_bytes());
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

    pub(super) fn decode(block: &[u8; RECORD], mut records: &[u8]) -> Result<Self> {
        let damaged = || invalid("a header cannot be read");
        let mut header = Self::fixed(tar::Header::from_byte_slice(block)).ok_or_else(damaged)?;
        while !records.is_empty() {
            records = header.take_record(records).ok_or_else(damaged)?;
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

    /// Applies the first record, and returns the others.
    fn take_record<'a>(&mut self, records: &'a [u8]) -> Option<&'a [u8]> {
        let (record, rest) = records.split_at_checked(number(cut(records, b' ')?.0)?)?;
        let (key, value) = cut(cut(record, b' ')?.1.strip_suffix(b"\n")?, b'=')?;
        match key {
            b"path" | b"GNU.sparse.name" => self.path = value.to_vec(),
            b"linkpath" => self.link = value.to_vec(),
            b"mtime" => self.attributes.modified = time(value)?,
            b"GNU.sparse.realsize" => self.sparse = Some(number(value)?),
            b"GNU.sparse.major" | b"GNU.sparse.minor" => {}
            _ => {
                let name = unescape(key.strip_prefix(ATTRIBUTE)?);
                self.attributes.extended.push((name.into(), value.to_vec().into()));
            }
        }
        Some(rest)
    }
}

/// Returns whether all of `text` fits.
fn fill(field: &mut [u8; 100], text: &[u8]) -> bool {
    let length = text.len().min(field.len());
    *field = [0; 100];
    field[..length].copy_from_slice(&text[..length]);
    length == text.len()
}

fn add_record(records: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    // The length includes its own digits.
    let digits = |number: usize| number.ilog10() as usize + 1;
    let rest = key.len() + value.len() + 3;
    let length = rest + digits(rest + digits(rest));
    records.extend([length.to_string().as_bytes(), b" ", key, b"=", value, b"\n"].concat());
}

fn cut(text: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    text.iter().position(|byte| *byte == separator).map(|at| (&text[..at], &text[at + 1..]))
}

pub(super) fn number<T: FromStr>(text: &[u8]) -> Option<T> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

fn time_text(Time(seconds, nanos): Time) -> String {
    let all = (i128::from(seconds) * SECOND + i128::from(nanos)).abs();
    format!("{}{}.{:09}", if seconds < 0 { "-" } else { "" }, all / SECOND, all % SECOND)
}

fn time(text: &[u8]) -> Option<Time> {
    let (seconds, nanos) = cut(text, b'.').filter(|(_, nanos)| nanos.len() == 9)?;
    let all: i128 = number(&[seconds, nanos].concat())?;
    Some(Time(all.div_euclid(SECOND).try_into().ok()?, all.rem_euclid(SECOND) as u32))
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
