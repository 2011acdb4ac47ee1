//! Router advertisements (RFC 4861).
//!
//! The subnet is announced as a route, not as a prefix: the router is the machine's only neighbour,
//! and the address comes from DHCPv6.

use std::{net::Ipv6Addr, time::Duration};

use ipnet::Ipv6Net;
use tokio::{net::UdpSocket, time::timeout};
use weft_overlay::kernel::router::LINK_LOCAL;

use super::{LEASE_SECONDS, Lease, PAUSE};

const SOLICITATION: u8 = 133;
const ADVERTISEMENT: u8 = 134;
/// Flag that tells the machine to use DHCPv6.
const MANAGED: u8 = 0x80;
const OPTION_MTU: u8 = 5;
/// RFC 4191.
const OPTION_ROUTE: u8 = 24;
/// RFC 8106.
const OPTION_DNS_SERVER: u8 = 25;
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const INTERVAL: Duration = Duration::from_secs(200);

/// Encodes the advertisement. The kernel adds the checksum.
pub(super) fn encode(lease: &Lease, address: Ipv6Net, mtu: u32) -> Vec<u8> {
    let lifetime = if lease.default_route { u16::MAX } else { 0 };
    let mut packet = vec![ADVERTISEMENT, 0, 0, 0, 0, MANAGED];
    packet.extend(lifetime.to_be_bytes());
    // Reachable time and retransmission timer are left to the machine.
    packet.extend([0; 8]);
    // Lengths of options are in units of 8 bytes.
    packet.extend([OPTION_MTU, 1, 0, 0]);
    packet.extend(mtu.to_be_bytes());
    let mut add = |kind, prefix, value: Ipv6Addr| {
        packet.extend([kind, 3, prefix, 0]);
        packet.extend(LEASE_SECONDS.to_be_bytes());
        packet.extend(value.octets());
    };
    add(OPTION_ROUTE, address.prefix_len(), address.network());
    add(OPTION_DNS_SERVER, 0, LINK_LOCAL);
    packet
}

/// Sends the advertisement now, at intervals, and when it is solicited.
pub(super) async fn send(socket: UdpSocket, packet: Vec<u8>) {
    loop {
        // Fails while the machine is off.
        let _ = socket.send_to(&packet, (ALL_NODES, 0)).await;
        let solicited = async {
            let mut kind = [0];
            while kind != [SOLICITATION] {
                tokio::time::sleep(PAUSE).await;
                let _ = socket.recv_from(&mut kind).await;
            }
        };
        let _ = timeout(INTERVAL, solicited).await;
    }
}
