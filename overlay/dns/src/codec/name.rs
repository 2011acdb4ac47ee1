//! Names in wire form (RFC 1035 sections 3.1 and 4.1.4), and as text for searching zones.

use std::ops::Range;

use crate::limits::POINTER_HOPS;

/// Longest name in wire form, including all length bytes.
pub const NAME_MAX: usize = 255;
pub const LABEL_MAX: usize = 63;
/// The two upper bits of a length byte that is a compression pointer.
const POINTER: u8 = 0xc0;

/// Returns the end of the uncompressed name at `start`; `None` if it is invalid. A pointer is an
/// error: the question is the first name of a message, so there is nothing before it to point to.
pub fn plain_end(message: &[u8], start: usize) -> Option<usize> {
    Some(start + end(message.get(start..)?, 0)?)
}

/// Returns the end of the name at `start`, which may be compressed. The complete name is checked:
/// each pointer must go backwards (never into the header), and at most `POINTER_HOPS` are followed.
pub fn end(message: &[u8], start: usize) -> Option<usize> {
    end_within(message, start, |_| true)
}

/// Like [`end`], but `allows` must accept the position of each piece of the name. A piece is a run
/// of labels, with the pointer or the empty label after it.
pub fn end_within(
    message: &[u8],
    start: usize,
    allows: impl Fn(Range<usize>) -> bool,
) -> Option<usize> {
    let (mut at, mut total, mut hops, mut after) = (start, 0usize, 0usize, None);
    let mut segment = start;
    loop {
        let length = *message.get(at)?;
        if length & POINTER == POINTER {
            let low = *message.get(at + 1)?;
            let target = (usize::from(length & !POINTER) << 8) | usize::from(low);
            hops += 1;
            if hops > POINTER_HOPS || target >= segment || target < super::HEADER {
                return None;
            }
            if !allows(segment..at + 2) {
                return None;
            }
            after = after.or(Some(at + 2));
            (at, segment) = (target, target);
            continue;
        }
        let length = usize::from(length);
        if length > LABEL_MAX {
            return None;
        }
        at += 1 + length;
        total += 1 + length;
        if total > NAME_MAX || at > message.len() {
            return None;
        }
        if length == 0 {
            return allows(segment..at).then(|| after.unwrap_or(at));
        }
    }
}

/// Returns the text of an uncompressed, validated name: in lower case, with dots between labels,
/// and none at the end. A byte that could be mistaken for structure (a dot, a backslash, or not
/// printable) becomes `\DDD` (RFC 4343 section 2.1), and so matches no name of a zone.
pub fn text(wire: &[u8]) -> String {
    let mut out = String::with_capacity(wire.len());
    let mut rest = wire;
    while let Some((&length, tail)) = rest.split_first() {
        let length = usize::from(length).min(tail.len());
        if length == 0 {
            break;
        }
        if !out.is_empty() {
            out.push('.');
        }
        for &byte in &tail[..length] {
            match byte.is_ascii_graphic() && byte != b'.' && byte != b'\\' {
                true => out.push(char::from(byte.to_ascii_lowercase())),
                false => out.push_str(&format!("\\{byte:03}")),
            }
        }
        rest = &tail[length..];
    }
    out
}

/// Returns the wire form of a dotted name, without changing its case; `None` if a label is empty or
/// longer than 63 bytes, or the name longer than 255. A trailing dot is allowed.
pub fn encode(name: &str) -> Option<Vec<u8>> {
    let name = name.strip_suffix('.').unwrap_or(name);
    let mut wire = Vec::with_capacity(name.len() + 2);
    for label in name.split('.') {
        if label.is_empty() || label.len() > LABEL_MAX {
            return None;
        }
        wire.push(u8::try_from(label.len()).ok()?);
        wire.extend_from_slice(label.as_bytes());
    }
    wire.push(0);
    (wire.len() <= NAME_MAX).then_some(wire)
}
