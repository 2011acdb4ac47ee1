//! Finds the client behind trusted proxies, and checks it against the guard of a route.

use std::net::{IpAddr, SocketAddr};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use http::{HeaderMap, HeaderName, header::AUTHORIZATION};
use ipnet::IpNet;
use sha2::{Digest as _, Sha256};

use crate::{
    config::{Guard, Passwords},
    headers::{Origin, tokens},
    refusal::Refusal,
};

/// Returns the origin that `peer` reports, if it is a trusted proxy.
pub fn behind_proxy(peer: &Origin, headers: &HeaderMap, trusted: &[IpNet]) -> Option<Origin> {
    let is_trusted = |address: &IpAddr| trusted.iter().any(|net| net.contains(address));
    let mut client = Some(peer.address).filter(is_trusted)?;
    // Each proxy appends its peer. What precedes the first untrusted address is the client's text.
    for hop in tokens(headers, HeaderName::from_static("x-forwarded-for")).rev() {
        let Some(address) = address(hop).filter(|_| is_trusted(&client)) else { break };
        client = address;
    }
    let scheme = tokens(headers, HeaderName::from_static("x-forwarded-proto")).next_back();
    let secure = scheme.map_or(peer.secure, |it| it.eq_ignore_ascii_case(b"https") || it == b"wss");
    Origin::new(client, if secure { 443 } else { 80 }, secure).ok()
}

/// Parses a hop. Some load balancers add the port.
fn address(hop: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(hop).ok()?;
    let address = text.parse().or_else(|_| text.parse::<SocketAddr>().map(|it| it.ip()));
    Some(address.ok()?.to_canonical())
}

/// Admits a request, and removes the route's password from it.
pub fn admit(guard: &Guard, origin: &Origin, headers: &mut HeaderMap) -> Result<(), Refusal> {
    if !guard.allow.is_empty() && !guard.allow.iter().any(|net| net.contains(&origin.address)) {
        return Err(Refusal::Address);
    }
    if guard.passwords.is_some() && !origin.secure {
        return Err(Refusal::Insecure);
    }
    guard.passwords.as_ref().map_or(Some(()), |it| log_in(it, headers)).ok_or(Refusal::Password)
}

fn log_in(passwords: &Passwords, headers: &mut HeaderMap) -> Option<()> {
    let header = headers.remove(AUTHORIZATION)?;
    let (scheme, encoded) = header.to_str().ok()?.split_once(' ')?;
    let login = BASE64_STANDARD.decode(encoded.trim()).ok()?;
    let hash = Sha256::new().chain_update(&passwords.salt).chain_update(login).finalize().into();
    (scheme.eq_ignore_ascii_case("basic") && passwords.hashes.contains(&hash)).then_some(())
}
