//! Escapes external text before printing, so that a name, a label or an error cannot move the
//! cursor, change colours or forge another line of output.

/// Maximum characters of a value in an error message.
pub const SHOWN_CHARS: usize = 64;

/// Escapes control characters and characters that reorder or hide text.
pub fn one_line(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\n' => out.push_str("\\n"),
            '\t' => out.push_str("\\t"),
            '\r' => out.push_str("\\r"),
            c if hidden(c) => out.extend(c.escape_unicode()),
            c => out.push(c),
        }
    }
    out
}

/// Escapes a value for an error message and truncates it to [`SHOWN_CHARS`].
pub fn shown(value: &str) -> String {
    if value.chars().count() <= SHOWN_CHARS {
        return one_line(value);
    }
    let head: String = value.chars().take(SHOWN_CHARS - 3).collect();
    one_line(&head) + "..."
}

/// Formats "COMMAND NAME" for an error, with the name escaped.
pub fn what(command: &str, name: &str) -> String {
    format!("{command} {}", shown(name))
}

/// Removes the text from serde's message about a string of the wrong type, if that text may be
/// `KEY=PASSWORD` or a URL with a password.
pub fn without_password(message: &str) -> String {
    let parts = message.split_once("string \"").and_then(|(start, rest)| {
        rest.rsplit_once("\", expected").map(|(text, end)| (start, text, end))
    });
    match parts {
        Some((start, text, end)) if text.contains(['=', '@']) => {
            format!("{start}string, expected{end}")
        }
        _ => message.to_owned(),
    }
}

/// Matches control characters, and format characters that change the text direction or have no
/// width.
pub(crate) fn hidden(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(one_line("plain übung 日本"), "plain übung 日本");
        assert_eq!(one_line("a\u{1b}[2Jb\nc\u{202e}d"), "a\\u{1b}[2Jb\\nc\\u{202e}d");
        assert_eq!(shown(&"x".repeat(100)).chars().count(), SHOWN_CHARS);
    }

    #[test]
    fn password_of_the_wrong_type_is_not_shown() {
        let message = |json| serde_json::from_str::<Vec<u8>>(json).unwrap_err().to_string();
        let hidden = without_password(&message(r#""https://me:hunter2@mirror""#));
        assert!(hidden.starts_with("invalid type: string, expected a sequence"), "{hidden}");
        assert!(without_password(&message(r#""high""#)).contains("high"));
    }

    proptest! {
        #[test]
        fn no_hidden_characters_remain(text in any::<String>()) {
            prop_assert!(!one_line(&text).chars().any(hidden));
        }
    }
}
