//! Hides credentials in errors. They get there as a misplaced argument, which a parser or the
//! daemon then quotes.

const HIDDEN: &str = "[hidden]";
/// Beginnings of join tokens and unlock keys, those of Docker included.
const PREFIXES: [&str; 4] = ["WFTKN-", "WFTKEY-", "SWMTKN-", "SWMKEY-"];
/// Length up to which the text after a prefix is a version, as in a hint, and no secret.
const VERSION_MAX: usize = 4;

/// Replaces join tokens, unlock keys, private keys and the passwords of URLs.
pub fn without_credentials(text: &str) -> String {
    let mut text = hide(text, "PRIVATE KEY-----", key_length);
    for prefix in PREFIXES {
        text = hide(&text, prefix, |rest| {
            let is_part = |c: char| c.is_ascii_alphanumeric() || "-+/".contains(c);
            let length = rest.find(|c| !is_part(c)).unwrap_or(rest.len());
            (length > VERSION_MAX).then_some(length)
        });
    }
    hide(&text, "://", |rest| {
        let authority = rest.split(|c: char| c == '/' || c.is_whitespace()).next()?;
        authority.rfind('@').filter(|end| authority[..*end].contains(':'))
    })
}

/// Returns the length of a key with its last line. A parser may have cut it off.
fn key_length(rest: &str) -> Option<usize> {
    const END: &str = "KEY-----";
    let length = rest.find(END).map(|at| at + END.len()).or_else(|| rest.find('\''));
    Some(length.unwrap_or(rest.len())).filter(|length| *length > 0)
}

/// Replaces as many bytes after each `mark` as `length` returns for the text that follows it.
fn hide(text: &str, mark: &str, length: impl Fn(&str) -> Option<usize>) -> String {
    let (mut kept, mut rest) = (String::new(), text);
    while let Some(at) = rest.find(mark) {
        let (before, after) = rest.split_at(at + mark.len());
        kept.push_str(before);
        let secret = length(after);
        kept.extend(secret.map(|_| HIDDEN));
        rest = &after[secret.unwrap_or(0)..];
    }
    kept + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_hidden_and_other_text_stays() {
        let key = "-----BEGIN EC PRIVATE KEY-----\nMHcCAQ\nEEIA==\n-----END EC PRIVATE KEY-----";
        let table: [(&str, &str); 5] = [
            ("argument 'WFTKN-1-0abc-9xyz' found", "argument 'WFTKN-[hidden]' found"),
            ("SWMKEY-1-a+b/cdef, WFTKEY-1-abcdef", "SWMKEY-[hidden], WFTKEY-[hidden]"),
            (&format!("'{key}' found"), "'-----BEGIN EC PRIVATE KEY-----[hidden]' found"),
            (&format!("'{}' found", &key[..40]), "'-----BEGIN EC PRIVATE KEY-----[hidden]' found"),
            ("ssh://me:p@ss@host/x: refused", "ssh://[hidden]@host/x: refused"),
        ];
        for (text, wanted) in table {
            assert_eq!(without_credentials(text), wanted);
        }
        for text in
            ["keys begin with WFTKEY-1-; so", "`WFTKN-`", "ssh://me@host:22", "tcp://h:1 a@b"]
        {
            assert_eq!(without_credentials(text), text);
        }
    }
}
