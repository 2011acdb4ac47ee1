//! Reads text files in UTF-8 or UTF-16, with any line endings.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Maximum file size, in bytes.
const MAX_SIZE: u64 = 16 << 20;

/// Reads a text file. In the result, lines end with `\n` or `\r\n`.
pub fn read(path: &Path) -> io::Result<String> {
    read_from(File::open(path)?)
}

/// Like [`read`], for an open file.
pub fn read_from(file: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.take(MAX_SIZE + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_SIZE {
        return Err(io::Error::other(format!("larger than {} MiB", MAX_SIZE >> 20)));
    }
    let mut text = decode(bytes).map_err(io::Error::other)?;
    // Only classic Mac OS and some spreadsheets use `\r` alone; in other files it is part of a
    // line.
    if !text.contains('\n') {
        return Ok(text.replace('\r', "\n"));
    }
    // `$(cat FILE)` leaves half of the last line ending of a Windows file.
    if text.ends_with('\r') {
        text.push('\n');
    }
    Ok(text)
}

fn decode(bytes: Vec<u8>) -> Result<String, String> {
    match bytes.as_slice() {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(rest.to_vec()),
        [_, 0, ..] => utf16(&bytes, u16::from_le_bytes),
        [0, _, ..] => utf16(&bytes, u16::from_be_bytes),
        _ => utf8(bytes),
    }
}

fn utf8(bytes: Vec<u8>) -> Result<String, String> {
    String::from_utf8(bytes).map_err(|error| {
        let good = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = good.iter().filter(|byte| **byte == b'\n').count() + 1;
        format!("line {line} is not UTF-8; convert the file: iconv -f WINDOWS-1252 -t UTF-8")
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (units, rest) = bytes.as_chunks::<2>();
    let text: Result<String, _> = char::decode_utf16(units.iter().copied().map(unit)).collect();
    match text {
        Ok(text) if rest.is_empty() && !text.contains('\0') => Ok(text),
        Ok(_) | Err(_) => Err("not a UTF-8 or UTF-16 text file".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_bytes(bytes: &[u8]) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        read(file.path()).map_err(|error| error.to_string())
    }

    #[test]
    fn encodings_and_line_endings() {
        let text = "A=ä\nB=€\n";
        let le: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let be: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [b"\xff\xfe", &le[..]].concat(),
            [b"\xfe\xff", &be[..]].concat(),
            le,
            be,
            text.replace('\n', "\r").into_bytes(),
        ] {
            assert_eq!(read_bytes(&bytes).as_deref(), Ok(text), "{bytes:?}");
        }
        assert_eq!(read_bytes(b"A=1\r\nB=2\r").as_deref(), Ok("A=1\r\nB=2\r\n"));
        assert_eq!(read_bytes(b"").as_deref(), Ok(""));
        assert_eq!(read_bytes(b"A=1\r2\r\n").as_deref(), Ok("A=1\r2\r\n"));
    }

    #[test]
    fn errors_for_other_files() {
        let latin = read_bytes(b"A=1\nB=\xe4\n").unwrap_err();
        assert!(latin.starts_with("line 2 is not UTF-8") && latin.contains("iconv"), "{latin}");
        let program = read_bytes(b"\x7f\0ELF\x02\x01\x01\0").unwrap_err();
        assert!(program.contains("text file"), "{program}");
        let endless = read(Path::new("/dev/zero")).unwrap_err().to_string();
        assert_eq!(endless, "larger than 16 MiB");
    }
}
