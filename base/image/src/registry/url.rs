//! URLs that registries send. Their queries may hold signatures, so errors name only the host.

use http::{HeaderMap, Uri, header, uri::Scheme};

use super::Error;

/// Returns host and port of a URL, without a user name.
pub(super) fn authority(uri: &Uri) -> String {
    let text = uri.authority().map(|authority| authority.as_str()).unwrap_or_default();
    text.rsplit('@').next().unwrap_or_default().to_ascii_lowercase()
}

pub(super) fn is_https(uri: &Uri) -> bool {
    uri.scheme() == Some(&Scheme::HTTPS)
}

pub(super) fn port(uri: &Uri) -> u16 {
    uri.port_u16().unwrap_or(if is_https(uri) { 443 } else { 80 })
}

/// Returns scheme, host and port, equal for all spellings of one server.
pub(super) fn origin(uri: &Uri) -> String {
    let (scheme, host) = (uri.scheme_str().unwrap_or_default(), uri.host().unwrap_or_default());
    format!("{scheme}://{host}:{}", port(uri)).to_ascii_lowercase()
}

/// Returns the URL of the `Location` header in the response to a request for `from`.
pub(super) fn location(from: &Uri, headers: &HeaderMap) -> Result<Uri, Error> {
    let uri = headers.get(header::LOCATION).and_then(|text| join(from, text.as_bytes()));
    uri.ok_or_else(|| Error::protocol(&authority(from), "the Location is missing or invalid"))
}

/// Resolves a reference as in RFC 3986. Returns `None` unless the result is an HTTP or HTTPS URL.
pub(super) fn join(base: &Uri, reference: &[u8]) -> Option<Uri> {
    // Signatures depend on the spelling, so only bytes that no request may have are encoded.
    let reference = reference.trim_ascii().iter().take_while(|byte| **byte != b'#');
    let text = encode(reference.copied(), |c| c.is_ascii_graphic() && !b"\"<>`".contains(&c));
    let (scheme, host) = (base.scheme_str()?, authority(base));
    let (path, query) = text.split_at(text.find('?').unwrap_or(text.len()));
    let complete = if path.split('/').next().is_some_and(|first| first.ends_with(':')) {
        text.clone()
    } else if path.starts_with("//") {
        format!("{scheme}:{text}")
    } else {
        format!("{scheme}://{host}{}{query}", join_path(base.path(), path))
    };
    let uri: Uri = complete.parse().ok()?;
    let is_http = is_https(&uri) || uri.scheme() == Some(&Scheme::HTTP);
    (is_http && uri.host().is_some_and(|host| !host.is_empty())).then_some(uri)
}

fn join_path(base: &str, path: &str) -> String {
    if path.is_empty() || path.starts_with('/') {
        return if path.is_empty() { base } else { path }.to_owned();
    }
    let mut parts: Vec<&str> = base.split('/').skip(1).collect();
    parts.pop();
    for part in path.split('/') {
        match part {
            "." => {}
            ".." => parts.truncate(parts.len().saturating_sub(1)),
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

pub(super) fn with_fields(url: &str, fields: &[(&str, &str)]) -> String {
    if fields.is_empty() {
        return url.to_owned();
    }
    let separator = if url.contains('?') { '&' } else { '?' };
    format!("{url}{separator}{}", form(fields))
}

/// Encodes fields for a form's body or a URL's query.
pub(super) fn form(fields: &[(&str, &str)]) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    let pairs =
        fields.iter().map(|(name, value)| [*name, "=", &encode(value.bytes(), is_plain)].concat());
    pairs.collect::<Vec<_>>().join("&")
}

fn encode(bytes: impl Iterator<Item = u8>, is_plain: impl Fn(u8) -> bool) -> String {
    let one = |byte: u8| {
        if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") }
    };
    bytes.map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_resolved() {
        let base = "https://a.example/v2/r/uploads/1?old".parse().unwrap();
        for (reference, expected) in [
            ("http://b.example:81/x?s=a%2Fb+c", Some("http://b.example:81/x?s=a%2Fb+c")),
            ("//b.example/x", Some("https://b.example/x")),
            ("/x?next=https://b/", Some("https://a.example/x?next=https://b/")),
            ("2?s=1", Some("https://a.example/v2/r/uploads/2?s=1")),
            ("?s=1", Some("https://a.example/v2/r/uploads/1?s=1")),
            ("../blobs/sha256:1", Some("https://a.example/v2/r/blobs/sha256:1")),
            ("/a b?ü#part", Some("https://a.example/a%20b?%C3%BC")),
            ("ftp://b.example/x", None),
            ("https:///x", None),
        ] {
            let joined = join(&base, reference.as_bytes()).map(|uri| uri.to_string());
            assert_eq!(joined.as_deref(), expected, "{reference}");
        }
    }

    #[test]
    fn default_port_and_case_do_not_change_the_origin() {
        let of = |text: &str| origin(&text.parse().unwrap());
        assert_eq!(of("https://A.example/x"), of("https://a.example:443/y"));
        assert_eq!(of("http://a.example"), of("http://a.example:80"));
        assert_ne!(of("https://a.example"), of("http://a.example:443"));
        assert_ne!(of("https://a.example"), of("https://a.example:80"));
    }
}
