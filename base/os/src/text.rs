//! Turns the bytes of a user's file into text.

use std::{borrow::Cow, io};

use encoding_rs::UTF_8;

/// Decodes UTF-8, or the encoding that a byte order mark at the start names, and drops that mark.
///
/// # Errors
/// The line that is malformed or has a NUL. The error quotes nothing, as the text may be a password.
pub fn decode(bytes: &[u8]) -> io::Result<Cow<'_, str>> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    let is_fault = |c| c == '\0' || (is_malformed && c == char::REPLACEMENT_CHARACTER);
    let Some(at) = text.find(is_fault) else { return Ok(text) };
    let line = text[..at].matches('\n').count() + 1;
    let cause = if text[at..].starts_with('\0') {
        "has a NUL character; a text file is UTF-8, or UTF-16 with a byte order mark".to_owned()
    } else if encoding == UTF_8 {
        "is not UTF-8; convert the text: iconv -f WINDOWS-1252 -t UTF-8".to_owned()
    } else {
        format!("is not {}, which the byte order mark names", encoding.name())
    };
    Err(io::Error::new(io::ErrorKind::InvalidData, format!("line {line} {cause}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mark_names_the_encoding() {
        let text = "A=ä\r\nB=€🧵\u{fffd}\n";
        let marked = format!("\u{feff}{text}");
        let utf16 = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect();
        let forms: [Vec<u8>; 4] =
            [text.into(), marked.clone().into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)];
        for bytes in forms {
            assert_eq!(decode(&bytes).unwrap(), text, "{bytes:?}");
        }
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn error_names_the_line_and_the_cause() {
        let table: [(&[u8], &str); 6] = [
            (b"A=1\nB=\xe4\n", "line 2 is not UTF-8; convert the text: iconv"),
            (b"\xff\xfeA\0\n\0B", "line 2 is not UTF-16LE"),
            (b"\xfe\xff\xd8\0\0A", "line 1 is not UTF-16BE"),
            (b"A\0=\0\xe4\0", "line 1 has a NUL character"),
            (b"\xff\xfe\0\0A\0\0\0", "line 1 has a NUL character"),
            (b"\x7fELF\x02\x01\x01\0", "line 1 has a NUL character; a text file is"),
        ];
        for (bytes, wanted) in table {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.starts_with(wanted), "{bytes:?}: {error}");
        }
    }
}
