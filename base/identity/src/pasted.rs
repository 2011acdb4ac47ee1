//! Tokens and keys as people paste them.

/// Removes what terminals, editors and chat programs add around a text: white space, byte order
/// marks and characters without a width.
pub(super) fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| {
        c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}'..='\u{200f}' | '\u{2060}')
    })
}
