//! Limits the handshakes that the gateway computes. WireGuard's own defense is to send cookies,
//! which would answer strangers. Pure.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
};

/// Most handshakes a second from one source, which a whole office may share.
const OF_SOURCE: u32 = 20;
/// Most handshakes a second from all sources at which no device was seen.
const OF_NEW_SOURCES: u32 = 1_000;

/// The handshakes of the current second.
#[derive(Default)]
pub struct Limits {
    sources: BTreeMap<IpAddr, u32>,
    of_new_sources: u32,
}

impl Limits {
    /// Returns whether one more handshake is allowed. `is_known`: a device was last seen there.
    pub fn take(&mut self, source: IpAddr, is_known: bool) -> bool {
        if !is_known && self.of_new_sources >= OF_NEW_SOURCES {
            return false;
        }
        let source = match source.to_canonical() {
            // One host can use all addresses of its prefix.
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
            ip => ip,
        };
        let count = self.sources.entry(source).or_default();
        let allowed = *count < OF_SOURCE;
        *count += u32::from(allowed);
        self.of_new_sources += u32::from(allowed && !is_known);
        allowed
    }
}
