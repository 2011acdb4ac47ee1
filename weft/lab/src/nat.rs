//! The kinds of routers.

use serde::{Deserialize, Serialize};
use weft_overlay::{Protocol, kernel::lab::Chain};

/// How a site is connected to the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Nat {
    /// Public addresses, without a filter.
    Open,
    /// Public addresses that accept only answers.
    Firewall,
    /// A public address for each private one, as in a cloud.
    OneToOne,
    /// A home router that forwards ports to one node.
    Forwarded,
    /// One address for all nodes. Source ports are kept, and only answers come in.
    Home,
    /// A home router without an input filter: a packet that arrives before the node has sent one
    /// occupies the port, and the node gets another.
    HomeUnfiltered,
    /// A random port for each connection.
    Symmetric,
    /// A home router behind another.
    Double,
    /// A home router that passes no UDP.
    NoUdp,
    /// A home router that passes only TCP to port 443.
    HttpsOnly,
}

impl Nat {
    pub const ALL: [Self; 10] = [
        Self::Open,
        Self::Firewall,
        Self::OneToOne,
        Self::Forwarded,
        Self::Home,
        Self::HomeUnfiltered,
        Self::Symmetric,
        Self::Double,
        Self::NoUdp,
        Self::HttpsOnly,
    ];

    /// Returns the word for it in a lab file.
    pub fn name(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Firewall => "firewall",
            Self::OneToOne => "one-to-one",
            Self::Forwarded => "forwarded",
            Self::Home => "home",
            Self::HomeUnfiltered => "home-unfiltered",
            Self::Symmetric => "symmetric",
            Self::Double => "double",
            Self::NoUdp => "no-udp",
            Self::HttpsOnly => "https-only",
        }
    }

    /// Returns whether the nodes have private addresses.
    pub fn translates(self) -> bool {
        !matches!(self, Self::Open | Self::Firewall)
    }

    /// Returns whether other sites see all nodes at one address.
    pub(crate) fn shares_address(self) -> bool {
        self.translates() && self != Self::OneToOne
    }

    pub(crate) fn chains(self) -> &'static [Chain] {
        use Chain::{Closed, Mapped, NoUdp, OnlyHttps, RandomPorts, SamePorts, Stateful};
        match self {
            Self::Open => &[],
            Self::Firewall => &[Stateful],
            Self::OneToOne => &[Mapped, SamePorts, Stateful],
            Self::Forwarded => &[Mapped, SamePorts, Stateful, Closed],
            Self::Home | Self::Double => &[SamePorts, Stateful, Closed],
            Self::HomeUnfiltered => &[SamePorts, Stateful],
            Self::Symmetric => &[RandomPorts, Stateful, Closed],
            Self::NoUdp => &[SamePorts, Stateful, Closed, NoUdp],
            Self::HttpsOnly => &[SamePorts, Stateful, Closed, OnlyHttps],
        }
    }
}

/// Returns the ports that a node has by default, if its daemon listens at `control`.
pub fn cluster_ports(control: u16) -> Vec<(Protocol, u16)> {
    let udp = [4789].into_iter().chain(51819..=51851).map(|port| (Protocol::Udp, port));
    udp.chain([(Protocol::Tcp, control)]).collect()
}
