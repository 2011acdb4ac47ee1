//! Text from registries and credential helpers, made fit for an error message.

/// Returns a server's text, safe for a terminal and of limited length.
///
/// Control characters and those that change the text direction are replaced by `?`.
pub(crate) fn printable(text: &str) -> String {
    const LONGEST: usize = 500;
    let hidden = |c: char| {
        c.is_control()
            || matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    let mut out: String =
        text.trim().chars().take(LONGEST).map(|c| if hidden(c) { '?' } else { c }).collect();
    if text.trim().chars().nth(LONGEST).is_some() {
        out.push('…');
    }
    out
}

/// Like [`printable`], and hides the secrets and the queries of URLs, which may be signatures.
pub(crate) fn without_secrets(text: &str, secrets: &[String]) -> String {
    const HIDDEN: &str = "***";
    let secrets = secrets.iter().filter(|secret| !secret.is_empty());
    let text = secrets.fold(text.to_owned(), |text, secret| text.replace(secret, HIDDEN));
    let words = text.split(' ').map(|word| match word.split_once('?') {
        Some((path, query)) if query.contains('=') => format!("{path}?{HIDDEN}"),
        _ => word.to_owned(),
    });
    printable(&words.collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_replaced_and_long_text_is_cut() {
        assert_eq!(printable(" a\x1b[31mred\u{9b}2J\u{202e}b\n"), "a?[31mred?2J?b");
        assert_eq!(printable(&"x".repeat(501)).chars().count(), 501);
    }

    #[test]
    fn secrets_and_queries_are_hidden() {
        let text = "who? a b is wrong for https://s3.example/x?sig=1&b=2 today";
        let hidden = without_secrets(text, &["a b".to_owned(), String::new()]);
        assert_eq!(hidden, "who? *** is wrong for https://s3.example/x?*** today");
    }
}
