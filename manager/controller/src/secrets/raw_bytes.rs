//! Carries any bytes through a template, which works on text. A byte that is not part of UTF-8
//! travels as a character for private use.

/// Stands for the byte 0, and the next 255 characters for the others.
const FIRST: u32 = 0x10_fe00;

pub(super) fn to_text(bytes: &[u8]) -> String {
    let stand_in = |byte: &u8| char::from_u32(FIRST + u32::from(*byte));
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match byte_of(character) {
                Some(_) => text.extend(character.to_string().as_bytes().iter().flat_map(stand_in)),
                None => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().flat_map(stand_in));
    }
    text
}

pub(super) fn from_text(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for character in text.chars() {
        match byte_of(character) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend(character.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
    bytes
}

fn byte_of(character: char) -> Option<u8> {
    u32::from(character).checked_sub(FIRST)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_bytes_return_and_text_stays() {
        let all = Vec::from_iter(0..=u8::MAX);
        for bytes in [&all[..], b"p\xe4ss", "\u{10fee4}".as_bytes(), b"\xf4\x8f\xbb"] {
            assert_eq!(from_text(&to_text(bytes)), bytes);
        }
        assert_eq!(to_text("päss {{.}}".as_bytes()), "päss {{.}}");
    }
}
