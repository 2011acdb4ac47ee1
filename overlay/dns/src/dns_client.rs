//! Identity of a DNS client: its networks determine the names that it can see, and where other
//! queries are sent.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};

use crate::upstreams::Upstreams;

/// One sandbox (network namespace), as the resolver sees it. A client is identified by the socket
/// that its queries arrive on, never by their contents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsClient {
    /// Keys of its networks, in search order.
    pub networks: Vec<String>,
    /// Servers for names outside the cluster.
    pub upstreams: Upstreams,
    /// Whether queries for other names may leave the host.
    pub outside: Outside,
    /// The `ndots` set by the user; `None` if resolv.conf has our own.
    pub ndots: Option<u8>,
    /// Names that only this client can see, in lower case; they precede those of its networks.
    pub links: BTreeMap<String, Linked>,
    /// Search domains of its resolv.conf, in lower case and without a dot at the end.
    pub search: Vec<String>,
    /// The client's stack, whose names ([`crate::in_stack`]) hide all others.
    pub stack: Option<String>,
    /// ID of the client's service. It takes the place of the stack for host names that only its tasks know.
    pub service: Option<String>,
    /// Names, in lower case, that also lead it to [starting](crate::NetworkNames::starting) members,
    /// and names of ports that lead it to all their tasks.
    pub peers: BTreeSet<String>,
}

/// Addresses of a name that only one client can see.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Linked {
    pub v4: Vec<Ipv4Addr>,
    pub v6: Vec<Ipv6Addr>,
}

impl Extend<IpAddr> for Linked {
    fn extend<I: IntoIterator<Item = IpAddr>>(&mut self, addresses: I) {
        for address in addresses {
            match address {
                IpAddr::V4(v4) => self.v4.push(v4),
                IpAddr::V6(v6) => self.v6.push(v6),
            }
        }
    }
}

/// Whether a sandbox has external access. The queries of one that is only on internal networks must
/// not leave the host on its behalf (CVE-2024-29018).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outside {
    /// Names outside the cluster do not exist for it.
    #[default]
    Closed,
    /// Names outside the cluster are forwarded.
    Open,
}
