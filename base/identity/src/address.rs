//! Addresses of managers, as users write them: `HOST:PORT`.

use std::fmt;
use std::net::{Ipv6Addr, SocketAddr};
use std::str::FromStr;

use thiserror::Error;

/// Maximum length of a host name (RFC 1035 section 2.3.4).
const MAX_HOST: usize = 253;

/// A host name or IP address, and a port. Names are resolved when connecting.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPort {
    host: String,
    port: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum HostPortError {
    #[error("the port is missing: use HOST:PORT")]
    NoPort,
    /// An IPv6 address without brackets, whose port is ambiguous.
    #[error("an IPv6 address needs brackets: use [ADDRESS]:PORT")]
    BareIpv6,
    #[error("the text between the brackets is not an IPv6 address")]
    Ipv6,
    /// The host is empty, too long, or has invalid characters.
    #[error("the host must be a name or an address of 1 to {MAX_HOST} characters")]
    Host,
    #[error("the port must be a number from 1 to 65535")]
    Port,
}

impl HostPort {
    pub fn host(&self) -> &str {
        &self.host
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    #[must_use]
    pub fn with_port(&self, port: u16) -> Self {
        Self { host: self.host.clone(), port }
    }

    /// Returns no address if the name cannot be resolved.
    pub async fn resolve(&self) -> Vec<SocketAddr> {
        tokio::net::lookup_host((self.host(), self.port)).await.into_iter().flatten().collect()
    }

    pub fn socket_addr(&self) -> Option<SocketAddr> {
        Some(SocketAddr::new(self.host.parse().ok()?, self.port))
    }
}

impl From<SocketAddr> for HostPort {
    fn from(address: SocketAddr) -> Self {
        Self { host: address.ip().to_string(), port: address.port() }
    }
}

impl FromStr for HostPort {
    type Err = HostPortError;

    fn from_str(text: &str) -> Result<Self, HostPortError> {
        let (host, port) = text.rsplit_once(':').ok_or(HostPortError::NoPort)?;
        let host = match host.strip_prefix('[').map(|rest| rest.strip_suffix(']')) {
            Some(inner) => {
                inner.filter(|h| h.parse::<Ipv6Addr>().is_ok()).ok_or(HostPortError::Ipv6)?
            }
            None if host.contains(':') => return Err(HostPortError::BareIpv6),
            None => host_name(host)?,
        };
        // `parse` would also accept a leading `+`.
        let digits = port.bytes().all(|b| b.is_ascii_digit());
        let port = port.parse().ok().filter(|port| digits && *port != 0);
        Ok(Self { host: host.to_owned(), port: port.ok_or(HostPortError::Port)? })
    }
}

fn host_name(host: &str) -> Result<&str, HostPortError> {
    let fits = (1..=MAX_HOST).contains(&host.len());
    let known = host.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_'));
    if fits && known { Ok(host) } else { Err(HostPortError::Host) }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn good_addresses_are_printed_as_written() {
        for text in ["10.0.0.1:2377", "[2001:db8::1]:2377", "m-1.example:1", "localhost:65535"] {
            assert_eq!(text.parse::<HostPort>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn invalid_addresses_are_rejected_with_their_reason() {
        let cases = [
            ("", HostPortError::NoPort),
            ("10.0.0.1", HostPortError::NoPort),
            ("fe80::1", HostPortError::BareIpv6),
            ("2001:db8::1:2377", HostPortError::BareIpv6),
            ("http://10.0.0.1:2377", HostPortError::BareIpv6),
            ("[10.0.0.1]:2377", HostPortError::Ipv6),
            ("[::1:2377", HostPortError::Ipv6),
            (":2377", HostPortError::Host),
            ("a/b:2377", HostPortError::Host),
            ("a b:2377", HostPortError::Host),
            ("h:0", HostPortError::Port),
            ("h:65536", HostPortError::Port),
            ("h:+1", HostPortError::Port),
            ("h:", HostPortError::Port),
            ("[::1]:", HostPortError::Port),
        ];
        for (text, expected) in cases {
            assert_eq!(text.parse::<HostPort>(), Err(expected), "{text}");
        }
    }
}
