//! Tokens and keys as people paste them.

/// Removes what terminals, editors and chat programs add around a text: white space, byte order
/// marks and characters without a width.
pub(super) fn trim(text: &str) -> &str {
    text.trim_matches(is_invisible)
}

pub(super) fn is_invisible(c: char) -> bool {
    c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}'..='\u{200f}' | '\u{2060}')
}
