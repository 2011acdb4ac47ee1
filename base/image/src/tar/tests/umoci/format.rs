//! Entries in the formats and with the oddities that Go's reader accepts.

use std::path::Path;

use super::Random;
use crate::tar::BLOCK;
use crate::tar::testing::record;

const NAME_LENGTH: usize = 100;

#[derive(Clone, Default)]
pub(super) struct Item {
    flag: u8,
    path: String,
    pub link: String,
    pub mode: u64,
    pub owner: (u64, u64),
    pub mtime: u64,
    pub device: (u64, u64),
    pub data: Vec<u8>,
    pub has_xattr: bool,
}

impl Item {
    pub(super) fn new(flag: u8, path: &Path) -> Item {
        Item { flag, path: path.display().to_string(), ..Item::default() }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Format {
    V7,
    Ustar,
    Star,
    Gnu,
    /// The format of GNU with the prefix of ustar, as Go wrote it before 1.8.
    OldGo,
}

/// Appends an entry without the padding after its content.
pub(super) fn write(bytes: &mut Vec<u8>, item: &Item, random: &mut Random) {
    let mut item = item.clone();
    let formats = [Format::V7, Format::Ustar, Format::Star, Format::Gnu, Format::OldGo];
    let format = random.pick(&formats[usize::from(item.device != (0, 0))..]);
    item.path.insert_str(0, random.pick(&["", "", "./", "/", ".//"]));
    let mut size = item.data.len() as u64;
    if item.flag != b'0' {
        size = random.pick(&[0, 0, 1, 4096]);
    }
    match (item.flag, random.below(3)) {
        (b'0', 0) => item.flag = 0,
        (b'5', 0) => (item.flag, item.path) = (0, format!("{}/", item.path)),
        (b'5', 1) => item.path.push('/'),
        _ => {}
    }
    if random.below(10) == 0 {
        extension(bytes, b'x', &record("path", b"replaced by the next header"), random);
        extension(bytes, b'x', &[], random);
    }
    let mut pax = Vec::new();
    let prefix = take_prefix(&mut item.path, format);
    for (text, key, flag) in [(&item.path, "path", b'L'), (&item.link, "linkpath", b'K')] {
        if text.len() <= NAME_LENGTH {
            pax.extend(random.pick(&[None, None, Some("")]).map(|empty| (key, empty.to_owned())));
        } else if random.below(2) == 0 {
            pax.push((key, text.clone()));
        } else {
            extension(bytes, flag, format!("{text}\0").as_bytes(), random);
            pax.extend(random.pick(&[None, Some("wrong")]).map(|wrong| (key, wrong.to_owned())));
        }
    }
    match random.below(8) {
        0 => pax.push(("size", std::mem::take(&mut size).to_string())),
        1 => pax.push(("uid", std::mem::take(&mut item.owner.0).to_string())),
        2 => pax.push(("mtime", format!("{}.25", item.mtime))),
        3 => pax.extend(["size", "gid", "mtime"].map(|key| (key, String::new()))),
        _ => {}
    }
    if item.has_xattr {
        pax.push(("SCHILY.xattr.user.a", "x=\n".to_owned()));
    }
    if !pax.is_empty() {
        let records: Vec<_> = pax.iter().map(|(key, text)| record(key, text.as_bytes())).collect();
        extension(bytes, b'x', &records.concat(), random);
    }
    bytes.extend(header(&item, &prefix, size, format, random));
    bytes.extend(&item.data);
}

/// Removes and returns the directory of a path, if the format has a field for it.
fn take_prefix(path: &mut String, format: Format) -> String {
    let Some((dir, name)) = path.trim_end_matches('/').rsplit_once('/') else {
        return String::new();
    };
    let fits = match format {
        Format::V7 | Format::Gnu => false,
        Format::Ustar | Format::Star => dir.len() <= 131,
        Format::OldGo => dir.len() <= 155 && dir.is_ascii(),
    };
    if !fits || dir.is_empty() || name.len() >= NAME_LENGTH {
        return String::new();
    }
    let dir = dir.to_owned();
    path.replace_range(..=dir.len(), "");
    dir
}

fn extension(bytes: &mut Vec<u8>, flag: u8, data: &[u8], random: &mut Random) {
    let item = Item::new(flag, Path::new("extension"));
    bytes.extend(header(&item, "", data.len() as u64, Format::Ustar, random));
    bytes.extend(data);
    bytes.resize(bytes.len().next_multiple_of(BLOCK), 0);
}

fn header(
    item: &Item,
    prefix: &str,
    size: u64,
    format: Format,
    random: &mut Random,
) -> [u8; BLOCK] {
    let mut block = [0; BLOCK];
    let mut put = |at: usize, length: usize, text: &[u8]| {
        let text = &text[..text.len().min(length)];
        block[at..at + text.len()].copy_from_slice(text);
    };
    put(0, NAME_LENGTH, item.path.as_bytes());
    put(156, 1, &[item.flag]);
    put(157, NAME_LENGTH, item.link.as_bytes());
    put(345, 155, prefix.as_bytes());
    let (owner, device) = (item.owner, item.device);
    let small =
        [(100, item.mode), (108, owner.0), (116, owner.1), (329, device.0), (337, device.1)];
    for (at, value) in small {
        put(at, 8, &number(value, 8, random));
    }
    for (at, value) in [(124, size), (136, item.mtime)] {
        put(at, 12, &number(value, 12, random));
    }
    match format {
        Format::V7 => put(329, 32, b"left over in the writer's buffer"),
        Format::Ustar => put(257, 8, b"ustar\x0000"),
        Format::Star => {
            put(257, 8, b"ustar\x0000");
            put(476, 24, b"14000000000 14000000000 ");
            put(508, 4, b"tar\0");
        }
        Format::Gnu => {
            put(257, 8, b"ustar  \0");
            put(345, 24, random.pick(&[&b""[..], b"14000000000\x0014000000000\0"]));
        }
        Format::OldGo => put(257, 8, b"ustar  \0"),
    }
    put(148, 8, b"        ");
    let value: fn(&u8) -> i64 = match random.below(2) {
        0 => |byte| i64::from(*byte),
        _ => |byte| i64::from(*byte as i8),
    };
    let sum: i64 = block.iter().map(value).sum();
    block[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
    block
}

fn number(value: u64, length: usize, random: &mut Random) -> Vec<u8> {
    let digits = length - 1;
    match random.below(6) {
        0 => format!("{value:0length$o}").into_bytes(),
        1 if value < 1 << (3 * digits) => format!("{value:>digits$o} ").into_bytes(),
        2 if value < 1 << (3 * digits) => format!("{value:\0>digits$o}\0").into_bytes(),
        3 | 4 if value < 1 << (3 * digits) => format!("{value:0digits$o}\0").into_bytes(),
        _ => {
            let mut binary = u128::from(value).to_be_bytes()[16 - length..].to_vec();
            binary[0] |= 0x80;
            binary
        }
    }
}
