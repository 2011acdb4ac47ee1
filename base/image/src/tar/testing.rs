//! Archives for tests.

use weft_pax::record::Record;

use super::header::{BLOCK, write_header};

pub(crate) struct Entry<'a> {
    pub path: &'a [u8],
    pub flag: u8,
    pub mode: u32,
    pub owner: (u32, u32),
    pub mtime: u64,
    pub link: &'a str,
    pub device: (u32, u32),
    pub data: &'a [u8],
    pub pax: &'a [(&'a str, &'a [u8])],
}

impl<'a> Entry<'a> {
    pub(crate) fn new(flag: u8, path: &'a str) -> Entry<'a> {
        let (owner, link, device, data, pax) = ((0, 0), "", (0, 0), &b""[..], &[][..]);
        let path = path.as_bytes();
        Entry { path, flag, mode: 0o644, owner, mtime: 1_700_000_000, link, device, data, pax }
    }

    pub(crate) fn file(path: &'a str, data: &'a [u8]) -> Entry<'a> {
        Entry { data, ..Entry::new(b'0', path) }
    }

    pub(crate) fn dir(path: &'a str, mode: u32) -> Entry<'a> {
        Entry { mode, ..Entry::new(b'5', path) }
    }

    pub(crate) fn link(flag: u8, path: &'a str, link: &'a str) -> Entry<'a> {
        Entry { link, ..Entry::new(flag, path) }
    }
}

pub(crate) fn archive(entries: &[Entry<'_>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for entry in entries {
        let mut pax: Vec<(&str, &[u8])> = entry.pax.to_vec();
        if entry.path.len() > 100 {
            pax.push(("path", entry.path));
        }
        if !pax.is_empty() {
            let records: Vec<u8> = pax.iter().flat_map(|(key, value)| record(key, value)).collect();
            add(&mut bytes, &Entry::new(b'x', "PaxHeaders/x"), &records);
        }
        add(&mut bytes, entry, entry.data);
    }
    bytes.extend([0; 2 * BLOCK]);
    bytes
}

fn add(bytes: &mut Vec<u8>, entry: &Entry<'_>, data: &[u8]) {
    let mut block = write_header("", data.len() as u64);
    let mut put = |at: usize, text: &[u8]| block[at..at + text.len()].copy_from_slice(text);
    put(0, &entry.path[..entry.path.len().min(100)]);
    let Entry { mode, owner: (uid, gid), .. } = entry;
    put(100, format!("{mode:07o}\0{uid:07o}\0{gid:07o}\0").as_bytes());
    put(136, format!("{:011o}\0        ", entry.mtime).as_bytes());
    put(156, &[entry.flag]);
    put(157, entry.link.as_bytes());
    put(329, format!("{:07o}\0{:07o}\0", entry.device.0, entry.device.1).as_bytes());
    set_checksum(&mut block);
    bytes.extend(block);
    bytes.extend(data);
    bytes.resize(bytes.len().next_multiple_of(BLOCK), 0);
}

pub(super) fn record(key: &str, value: &[u8]) -> Vec<u8> {
    Record { key: key.as_bytes(), value }.encode()
}

pub(super) fn set_checksum(block: &mut [u8]) {
    let mut header = tar::Header::from_byte_slice(block).clone();
    header.set_cksum();
    block.copy_from_slice(header.as_bytes());
}
