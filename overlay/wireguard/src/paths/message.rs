//! Messages with which two nodes find routes, in MessagePack.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// Nanoseconds since 1970, different in each message of the sender.
    pub stamp: u64,
    pub nat: Nat,
    pub body: Body,
}

/// Observations of a node about its own network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Nat {
    /// No relay answers over UDP.
    pub no_udp: bool,
    /// Two other nodes see this one at different ports of one address.
    pub ports_vary: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    Ping,
    Pong {
        /// Stamp of the ping.
        echo: u64,
        /// Source of a ping that has arrived directly.
        seen: Option<SocketAddr>,
        /// Whether the ping has arrived in a TLS stream.
        tls: bool,
    },
    /// One step of opening a direct route, with the addresses at which the sender may be reached.
    Punch(Step, Vec<SocketAddr>),
}

/// A probe that reaches a Linux router before the host behind it has sent one can take the port
/// that the host needs. The steps therefore let one side open its NAT before the other sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Asks for probes that expire after this many routers.
    Open { hops: u8 },
    /// The sender's NAT is open; asks for probes.
    Opened,
    /// The sender has sent its probes; asks for the same.
    Sent,
}

impl Message {
    pub fn encode(&self) -> Vec<u8> {
        // A vector takes any number of bytes, and all parts can be encoded.
        rmp_serde::to_vec(self).unwrap_or_default()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        rmp_serde::from_slice(bytes).ok()
    }
}
