//! Published ports, and their text in the protocol of the shim.

use std::net::SocketAddr;

use weft_model::spec::Protocol;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPort {
    pub protocol: Protocol,
    /// Address on the host. An IPv6 address does not accept IPv4.
    pub listen: SocketAddr,
    pub target: SocketAddr,
    /// Whether forwarded TCP connections begin with a PROXY protocol header.
    pub proxy_protocol: bool,
}

impl HostPort {
    pub(super) fn key(&self) -> (Protocol, SocketAddr) {
        (self.protocol, self.listen)
    }

    /// Formats the port for the shim: `tcp LISTEN TARGET [header]`.
    pub(super) fn words(&self) -> String {
        let header = if self.proxy_protocol { " header" } else { "" };
        format!("{} {} {}{header}", self.protocol, self.listen, self.target)
    }

    pub(super) fn parse(words: &str) -> Option<Self> {
        let mut words = words.split(' ');
        let name = words.next()?;
        let protocol = Protocol::ALL.into_iter().find(|protocol| protocol.word() == name)?;
        let listen = words.next()?.parse().ok()?;
        let target = words.next()?.parse().ok()?;
        Some(Self { protocol, listen, target, proxy_protocol: words.next() == Some("header") })
    }
}
