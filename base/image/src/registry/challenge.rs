//! The `WWW-Authenticate` header of a refused request.

use http::{HeaderMap, header};

/// An authentication scheme that a registry offers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Challenge {
    Basic,
    Bearer { realm: String, service: Option<String>, scope: Option<String> },
}

/// Returns the preferred challenge: `Bearer` before `Basic`.
pub(crate) fn best(headers: &HeaderMap) -> Option<Challenge> {
    let mut basic = false;
    for value in headers.get_all(header::WWW_AUTHENTICATE) {
        for (scheme, parameters) in parse(&String::from_utf8_lossy(value.as_bytes())) {
            let find = |name: &str| {
                let found = parameters.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
                found.map(|(_, value)| value.clone())
            };
            if scheme.eq_ignore_ascii_case("bearer")
                && let Some(realm) = find("realm")
            {
                let scope = find("scope").filter(|scope| !scope.trim().is_empty());
                return Some(Challenge::Bearer { realm, service: find("service"), scope });
            }
            basic |= scheme.eq_ignore_ascii_case("basic");
        }
    }
    basic.then_some(Challenge::Basic)
}

type Parameters = Vec<(String, String)>;

/// Splits `Scheme key="value", key=value, Scheme …`. Ignores text that does not match the grammar.
fn parse(text: &str) -> Vec<(String, Parameters)> {
    let mut challenges: Vec<(String, Parameters)> = Vec::new();
    let mut rest = text;
    loop {
        rest = rest.trim_start_matches([' ', '\t', ',']);
        let end = rest.find([' ', '\t', ',', '=']).unwrap_or(rest.len());
        let word = &rest[..end];
        if rest.is_empty() {
            return challenges;
        }
        rest = rest[end..].trim_start_matches([' ', '\t']);
        let Some(value) = rest.strip_prefix('=') else {
            challenges.push((word.to_owned(), Vec::new()));
            continue;
        };
        let (value, after) = value_of(value.trim_start_matches([' ', '\t']));
        rest = after;
        if let Some((_, parameters)) = challenges.last_mut() {
            parameters.push((word.to_owned(), value));
        }
    }
}

/// Parses a token or a quoted string. Returns the value and the remaining text.
fn value_of(text: &str) -> (String, &str) {
    let Some(quoted) = text.strip_prefix('"') else {
        let end = text.find([',', ' ', '\t']).unwrap_or(text.len());
        return (text[..end].to_owned(), &text[end..]);
    };
    let mut value = String::new();
    let mut chars = quoted.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '"' => return (value, &quoted[at + 1..]),
            '\\' => value.extend(chars.next().map(|(_, c)| c)),
            c => value.push(c),
        }
    }
    (value, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(values: &[&str]) -> Option<Challenge> {
        best(&values.iter().map(|text| (header::WWW_AUTHENTICATE, text.parse().unwrap())).collect())
    }

    fn bearer(realm: &str) -> Option<Challenge> {
        Some(Challenge::Bearer { realm: realm.into(), service: None, scope: None })
    }

    #[test]
    fn headers_of_common_servers_are_parsed() {
        let hub = r#"Bearer realm="https://auth.docker.io/token",service="registry.docker.io",scope="a:b,c""#;
        let (realm, service) = ("https://auth.docker.io/token".into(), "registry.docker.io".into());
        let expected =
            Challenge::Bearer { realm, service: Some(service), scope: Some("a:b,c".into()) };
        assert_eq!(read(&[hub]), Some(expected));
        assert_eq!(read(&["basic realm=\"x, y\""]), Some(Challenge::Basic));
        assert_eq!(read(&["Basic realm=x, bearer REALM = \"a\\\"b\" "]), bearer("a\"b"));
        assert_eq!(read(&["Basic realm=\"x\"", "Bearer realm=y"]), bearer("y"));
    }

    #[test]
    fn invalid_headers_have_no_challenge() {
        for text in [
            "",
            ",",
            "=",
            "Negotiate",
            "Bearer",
            "Bearer realm",
            "Bearer service=\"x",
            "\"",
            "=\"\\",
        ] {
            assert_eq!(read(&[text]), None, "{text}");
        }
    }
}
