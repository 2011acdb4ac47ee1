//! Devices: laptops and phones that join one network with a stock WireGuard client.
//!
//! A device is an external attachment of its gateway, which the managers create and that node only
//! serves.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    num::NonZeroU16,
};

use serde::{Deserialize, Serialize};

use super::cluster::SecretKey;
use crate::{
    spec::{Field, Invalid, Protocol},
    time::Time,
    tunnel::PublicKey,
};

/// What an attachment has if it is a device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceAccess {
    pub public_key: PublicKey,
    /// Ports by the name of their service. Without ports, all are allowed.
    pub allow: BTreeMap<String, BTreeSet<(Protocol, u16)>>,
    /// Whether it may look up names outside of its network.
    pub resolves_all: bool,
    pub expires: Option<Time>,
    /// `HOST:PORT` at which it reaches its gateway.
    pub endpoint: String,
    pub gateway: DeviceGateway,
    /// Whether it only waits for its gateway to confirm the removal.
    pub removed: bool,
}

/// What all devices of one node share. Stock clients cannot follow a change of either.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceGateway {
    pub private_key: SecretKey,
    pub port: u16,
}

impl DeviceAccess {
    /// Maximum number of allowed ports and whole services.
    pub const ALLOWED_MAX: usize = 256;

    /// Chooses the address of a device's DNS server among the gateway addresses of its network. The
    /// device's router answers there, in place of the host.
    pub fn dns_server(mut gateways: impl Iterator<Item = IpAddr>) -> Option<Ipv4Addr> {
        gateways.find_map(|gateway| match gateway {
            IpAddr::V4(gateway) => Some(gateway),
            IpAddr::V6(_) => None,
        })
    }

    pub fn has_expired(&self, now: Time) -> bool {
        self.expires.is_some_and(|end| end <= now)
    }
}

impl DeviceGateway {
    /// Returns a new gateway. Its port is the one below that of relays.
    pub fn new(private_key: SecretKey, wireguard_port: u16) -> Self {
        Self { private_key, port: wireguard_port.saturating_sub(2) }
    }

    /// Parses `HOST[:PORT]`. The result becomes a line of a file that can also name commands.
    pub fn endpoint(&self, text: &str) -> Result<String, Invalid> {
        if let Ok(ip) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
            return Ok(SocketAddr::new(ip, self.port).to_string());
        }
        let own = self.port.to_string();
        let (host, port) = text.rsplit_once(':').unwrap_or((text, &own));
        // A name that ends with a number is a mistyped address.
        let last = host.trim_end_matches('.').rsplit('.').next().unwrap_or_default();
        let is_name = host.len() <= 253
            && !host.contains("..")
            && !last.chars().all(|c| c.is_ascii_digit())
            && host.chars().all(|c| c.is_ascii_alphanumeric() || ".-".contains(c));
        match port.parse::<NonZeroU16>() {
            Ok(port) if is_name || text.parse::<SocketAddr>().is_ok() => {
                Ok(format!("{host}:{port}"))
            }
            _ => {
                let reason = "must be HOST or HOST:PORT, such as vpn.example.com";
                Err(Invalid::new(Field::DeviceEndpoint, text, reason))
            }
        }
    }
}
