//! Reads text files of a limited size, with any line endings.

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
    let mut text = weft_proto::text::decode(&bytes)?.into_owned();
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
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [b"\xff\xfe", &le[..]].concat(),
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
