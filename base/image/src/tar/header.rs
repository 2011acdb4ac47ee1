//! Header blocks in the formats of POSIX (ustar) and GNU tar.

pub(crate) use weft_pax::BLOCK;

use super::Error;

/// A header with a valid checksum.
pub(super) struct Header<'a>(&'a [u8; BLOCK]);

impl<'a> Header<'a> {
    pub(super) fn parse(block: &'a [u8; BLOCK]) -> Result<Header<'a>, Error> {
        if is_header(block) { Ok(Header(block)) } else { Err(Error::Header("wrong checksum")) }
    }

    pub(super) fn type_flag(&self) -> u8 {
        self.0[156]
    }

    pub(super) fn path(&self) -> Vec<u8> {
        let name = until_nul(&self.0[..100]);
        match self.prefix() {
            [] => name.to_owned(),
            prefix => [prefix, b"/", name].concat(),
        }
    }

    /// Returns the first part of a long path.
    fn prefix(&self) -> &[u8] {
        let prefix = until_nul(&self.0[345..500]);
        let is_time = |field: &[u8]| field[0] == 0 || number(field).is_some();
        match &self.0[257..265] {
            // The format of star has two times at the end of the field.
            [b'u', b's', b't', b'a', b'r', 0, ..] if self.0.ends_with(b"tar\0") => {
                until_nul(&self.0[345..476])
            }
            [b'u', b's', b't', b'a', b'r', 0, ..] => prefix,
            // GNU's format has two times here, but Go before 1.8 wrote a prefix all the same.
            b"ustar  \0" if prefix.is_ascii() && !self.0[345..369].chunks(12).all(is_time) => {
                prefix
            }
            _ => &[],
        }
    }

    pub(super) fn link(&self) -> Vec<u8> {
        until_nul(&self.0[157..257]).to_owned()
    }

    pub(super) fn mode(&self) -> Result<u32, Error> {
        // Old tools add the file type's bits.
        Ok((field(&self.0[100..108], "mode")? & 0o7777) as u32)
    }

    pub(super) fn uid(&self) -> Result<i64, Error> {
        field(&self.0[108..116], "uid")
    }

    pub(super) fn gid(&self) -> Result<i64, Error> {
        field(&self.0[116..124], "gid")
    }

    pub(super) fn size(&self) -> Result<u64, Error> {
        unsigned(&self.0[124..136], "size")
    }

    pub(super) fn mtime(&self) -> Result<i64, Error> {
        field(&self.0[136..148], "mtime")
    }

    pub(super) fn device(&self) -> Result<(u64, u64), Error> {
        Ok((unsigned(&self.0[329..337], "device")?, unsigned(&self.0[337..345], "device")?))
    }

    /// Returns the fields of GNU's sparse format: the first four pieces, whether blocks with more
    /// follow, and the length.
    pub(super) fn gnu_sparse(&self) -> Result<(&'a [u8], bool, u64), Error> {
        Ok((&self.0[386..482], self.0[482] != 0, unsigned(&self.0[483..495], "size")?))
    }
}

pub(crate) fn is_header(block: &[u8; BLOCK]) -> bool {
    let sum = |one: fn(u8) -> i64| -> i64 {
        let bytes = block.iter().enumerate();
        bytes.map(|(at, byte)| if (148..156).contains(&at) { 32 } else { one(*byte) }).sum()
    };
    // Some old tools add signed characters.
    number(&block[148..156])
        .is_some_and(|stated| stated == sum(i64::from) || stated == sum(|b| i64::from(b as i8)))
}

fn field(bytes: &[u8], what: &'static str) -> Result<i64, Error> {
    number(bytes).ok_or(Error::Header(what))
}

pub(super) fn unsigned(bytes: &[u8], what: &'static str) -> Result<u64, Error> {
    u64::try_from(field(bytes, what)?).map_err(|_| Error::Header(what))
}

/// Parses octal digits, or a big-endian number if the first bit is set. An empty field is 0.
fn number(field: &[u8]) -> Option<i64> {
    let (first, rest) = field.split_first()?;
    if first & 0x80 != 0 {
        // The second bit is the sign.
        let start = i64::from(((first << 1) as i8) >> 1);
        let mut bytes = rest.iter();
        return bytes.try_fold(start, |n, byte| Some(n.checked_mul(256)? | i64::from(*byte)));
    }
    // Spaces and NULs fill the field on either side.
    let start = field.iter().take_while(|byte| matches!(byte, 0 | b' ')).count();
    let text = std::str::from_utf8(until_nul(&field[start..])).ok()?.trim_matches(' ');
    if text.is_empty() { Some(0) } else { i64::from_str_radix(text, 8).ok() }
}

pub(super) fn until_nul(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or_default()
}

/// Returns the header of a regular file whose path has at most 100 bytes.
pub fn write_header(path: &str, size: u64) -> [u8; BLOCK] {
    let mut header = tar::Header::new_ustar();
    let length = path.len().min(100);
    header.as_old_mut().name[..length].copy_from_slice(&path.as_bytes()[..length]);
    header.set_entry_type(tar::EntryType::Regular);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(size);
    header.set_cksum();
    *header.as_bytes()
}

/// Maximum length of an extended header in bytes. Paths and extended attributes take some
/// kilobytes.
pub(super) const MAX_EXTENSION: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn octal_and_binary_numbers_are_parsed() {
        for (field, expected) in [
            (&b"0000644\0"[..], Some(0o644)),
            (b"   644 \0", Some(0o644)),
            (b"\0\0\0\0\0\0\0\0", Some(0)),
            (b"\0\0 644\0\0", Some(0o644)),
            (b"12345678", None),
            (b"\x80\0\0\0\0\0\x01\0", Some(256)),
            (b"\xff\xff\xff\xff\xff\xff\xff\xff", Some(-1)),
            (b"\x80\0\0\0\xff\xff\xff\xff\xff\xff\xff\xff", None),
        ] {
            assert_eq!(number(field), expected, "{field:?}");
        }
    }

    #[test]
    fn written_headers_can_be_parsed() {
        for size in [0, 1 << 20, 1 << 33, 1 << 40] {
            let block = write_header("blobs/x", size);
            let header = Header::parse(&block).unwrap();
            assert_eq!((header.path(), header.size().unwrap()), (b"blobs/x".to_vec(), size));
            let mut broken = block;
            broken[0] ^= 1;
            assert!(Header::parse(&broken).is_err());
        }
    }
}
