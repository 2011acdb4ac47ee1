//! Checks the head of a request, and rewrites heads for the next connection.

use std::net::IpAddr;

use bytes::Bytes;
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, Uri, Version,
    header::{
        CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, FORWARDED, HOST, InvalidHeaderValue, TE,
        TRANSFER_ENCODING, UPGRADE,
    },
};
use hyper::body::Body;

use crate::refusal::Refusal;

/// Most bytes in the head of a request or response.
pub const MAX_HEAD: usize = 64 << 10;

/// What tasks are told about a client's connection.
pub struct Origin {
    pub secure: bool,
    pub address: IpAddr,
    client: HeaderValue,
    port: HeaderValue,
    scheme: HeaderValue,
    /// The value of `Forwarded` up to the host.
    forwarded: String,
}

impl Origin {
    pub fn new(client: IpAddr, port: u16, secure: bool) -> Result<Self, InvalidHeaderValue> {
        let scheme = if secure { "https" } else { "http" };
        let node = if client.is_ipv6() { format!("\"[{client}]\"") } else { client.to_string() };
        Ok(Self {
            secure,
            address: client,
            client: client.to_string().try_into()?,
            port: port.into(),
            scheme: HeaderValue::from_static(scheme),
            forwarded: format!("for={node};proto={scheme};host=\""),
        })
    }
}

pub struct Host {
    /// In lower case, without port and final dot.
    pub name: String,
    as_sent: HeaderValue,
}

/// Refuses what hyper lets pass but a task might read in another way than the edge.
pub fn check<B>(request: &Request<B>) -> Result<Host, Refusal> {
    let headers = request.headers();
    if request.method() == Method::CONNECT {
        return Err(Refusal::Connect);
    }
    // The limit on hyper's buffer is not exact.
    if headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum::<usize>()
        > MAX_HEAD
    {
        return Err(Refusal::Headers);
    }
    if is_repeated(headers, CONTENT_LENGTH) || has_other_coding(headers) {
        return Err(Refusal::Length);
    }
    let path = request.uri().path();
    if !(path.starts_with('/') || (path == "*" && request.method() == Method::OPTIONS)) {
        return Err(Refusal::Path);
    }
    host(request).ok_or(Refusal::Host)
}

fn host<B>(request: &Request<B>) -> Option<Host> {
    let authority = request.uri().authority().map(|authority| authority.as_str());
    let as_sent = match request.headers().get(HOST) {
        Some(header) => header.clone(),
        None => authority?.try_into().ok()?,
    };
    let text = as_sent.to_str().ok()?;
    let (name, port) = text.rsplit_once(':').unwrap_or((text, ""));
    let valid = !is_repeated(request.headers(), HOST)
        && authority.is_none_or(|authority| authority.eq_ignore_ascii_case(text))
        && port.bytes().all(|byte| byte.is_ascii_digit())
        && name.starts_with(|first| first != '.')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    let name = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
    valid.then_some(Host { name, as_sent })
}

/// Rewrites a checked request. Its version becomes that of the connection that it needs, and it
/// keeps `Upgrade` only if the task may switch protocols.
pub fn for_task<B: Body>(
    request: &mut Request<B>,
    host: &Host,
    origin: &Origin,
) -> http::Result<()> {
    let (grpc, upgrade) = (is_grpc(request), upgrade(request));
    let has_body = !request.body().is_end_stream();
    let path = request.uri().path_and_query().filter(|path| !path.as_str().starts_with('?'));
    let mut uri = match path {
        Some(path) => Uri::builder().path_and_query(path.clone()),
        None => Uri::builder().path_and_query(format!("/?{}", request.uri().query().unwrap_or(""))),
    };
    if grpc {
        uri = uri.scheme("http").authority(host.as_sent.as_bytes());
    }
    *request.uri_mut() = uri.build()?;
    *request.version_mut() = if grpc { Version::HTTP_2 } else { Version::HTTP_11 };

    let headers = request.headers_mut();
    let trailers = grpc || tokens(headers, TE).any(|it| it.eq_ignore_ascii_case(b"trailers"));
    remove_hop_by_hop(headers, is_reserved);
    if trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    if grpc {
        headers.remove(HOST);
    } else {
        headers.insert(HOST, host.as_sent.clone());
        // Otherwise hyper would drop the body of a GET.
        if has_body && !headers.contains_key(CONTENT_LENGTH) {
            headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
    }
    if let Some(protocol) = upgrade {
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, protocol);
    }
    // Browsers split cookies over HTTP/2, and servers of HTTP/1 read only one line.
    if is_repeated(headers, COOKIE) {
        let cookies: Vec<_> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
        headers.insert(COOKIE, cookies.join(&b"; "[..]).try_into()?);
    }
    let forwarded = [origin.forwarded.as_bytes(), host.as_sent.as_bytes(), b"\""].concat();
    headers.insert(FORWARDED, HeaderValue::from_maybe_shared(Bytes::from(forwarded))?);
    headers.insert(const { HeaderName::from_static("x-forwarded-for") }, origin.client.clone());
    headers.insert(const { HeaderName::from_static("x-forwarded-host") }, host.as_sent.clone());
    headers.insert(const { HeaderName::from_static("x-forwarded-port") }, origin.port.clone());
    headers.insert(const { HeaderName::from_static("x-forwarded-proto") }, origin.scheme.clone());
    headers.insert(const { HeaderName::from_static("x-real-ip") }, origin.client.clone());
    Ok(())
}

pub fn for_client<B>(response: &mut Response<B>) -> Result<(), Refusal> {
    // A task that speaks HTTP/1.0 must not end the client's connection.
    *response.version_mut() = Version::HTTP_11;
    let headers = response.headers_mut();
    if headers.contains_key(TRANSFER_ENCODING) {
        if has_other_coding(headers) {
            return Err(Refusal::BadResponse);
        }
        headers.remove(CONTENT_LENGTH);
    }
    remove_hop_by_hop(headers, |_| false);
    Ok(())
}

/// gRPC-Web is not included: it is made for HTTP/1.
fn is_grpc<B>(request: &Request<B>) -> bool {
    let subtype =
        || request.headers().get(CONTENT_TYPE)?.as_bytes().strip_prefix(b"application/grpc");
    request.version() == Version::HTTP_2 && matches!(subtype(), Some([] | [b'+' | b';', ..]))
}

/// Returns the protocol that the client asks for, unless it would carry requests past the edge.
fn upgrade<B>(request: &Request<B>) -> Option<HeaderValue> {
    let protocol = request.headers().get(UPGRADE)?;
    let name = protocol.to_str().ok()?.to_ascii_lowercase();
    let allowed = request.version() == Version::HTTP_11
        && tokens(request.headers(), CONNECTION).any(|it| it.eq_ignore_ascii_case(b"upgrade"))
        && !["h2", "http", "tls"].iter().any(|carrier| name.contains(carrier));
    allowed.then(|| protocol.clone())
}

/// Returns whether a client may not send this header to a task.
fn is_reserved(name: &str) -> bool {
    // CGI and its descendants do not tell `_` from `-`.
    if name.contains(['_', '.']) {
        let name = name.replace(['_', '.'], "-");
        return is_reserved(&name) || is_hop_by_hop(&name) || name == "content-length";
    }
    // In CGI, `Proxy` becomes HTTP_PROXY. The edge answers `Expect`, and drops trailers.
    name.starts_with("x-forwarded")
        || matches!(name, "forwarded" | "x-real-ip" | "proxy" | "expect" | "trailer")
}

fn is_hop_by_hop(name: &str) -> bool {
    matches!(name, "connection" | "keep-alive" | "te" | "transfer-encoding" | "upgrade")
        || matches!(name, "proxy-connection" | "proxy-authorization" | "http2-settings")
}

fn remove_hop_by_hop(headers: &mut HeaderMap, also: impl Fn(&str) -> bool) {
    let listed = tokens(headers, CONNECTION)
        .filter(|token| !token.eq_ignore_ascii_case(b"keep-alive"))
        .filter_map(|token| HeaderName::from_bytes(token).ok());
    let known = headers.keys().filter(|name| is_hop_by_hop(name.as_str()) || also(name.as_str()));
    for name in Vec::from_iter(listed.chain(known.cloned())) {
        headers.remove(name);
    }
}

fn has_other_coding(headers: &HeaderMap) -> bool {
    let mut codings = tokens(headers, TRANSFER_ENCODING);
    codings.next().is_some_and(|first| !first.eq_ignore_ascii_case(b"chunked"))
        || codings.next().is_some()
}

fn is_repeated(headers: &HeaderMap, name: HeaderName) -> bool {
    headers.get_all(name).iter().nth(1).is_some()
}

pub fn tokens(headers: &HeaderMap, name: HeaderName) -> impl DoubleEndedIterator<Item = &[u8]> {
    let lines = headers.get_all(name).into_iter();
    lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}
