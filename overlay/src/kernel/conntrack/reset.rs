//! Makes the clients of broken connections send a packet, which is then answered with a reset.
//!
//! A client accepts a reset only with the right sequence number, and connection tracking does not
//! tell it. But a client acknowledges any SYN on an open connection (RFC 5961, section 4.2). That
//! acknowledgement has the number, and meets another backend or our rule for ports without one.

use std::collections::btree_map::{BTreeMap, Entry};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};

use nix::sys::socket::{
    self, AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrStorage,
};
use weft_wireguard::packet::checksum::Sum;

use super::abort::Connections;
use crate::dataplane::Protocol;
use crate::kernel::{codec::octets, sys};

/// Length of a TCP header without options.
const TCP: u8 = 20;
/// Linux routers with NAT pass these flags with any sequence number, unlike a SYN or an ACK alone.
const SYN_ACK: u8 = 0x12;
const HOPS: u8 = 64;
/// Packets to a client that is gone stay in the buffer, and must leave room for the others.
const BUFFER: i32 = 16 << 20;

/// Sends one packet to the client of each connection, from the calling thread's namespace.
pub(crate) fn provoke_resets(connections: &Connections) -> io::Result<()> {
    let mut sockets = BTreeMap::new();
    for &(client, server) in connections {
        let sender = match sockets.entry(server.ip()) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(place) => place.insert(open(server.ip())?),
        };
        let (fd, packet) = (sender.as_raw_fd(), packet(server, client));
        // A client without a route cannot be told.
        let _ = socket::sendto(fd, &packet, &address(client.ip()), MsgFlags::MSG_DONTWAIT);
    }
    Ok(())
}

/// Opens a socket that sends whole IP packets.
fn open(source: IpAddr) -> io::Result<OwnedFd> {
    let family = if source.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let fd = socket::socket(family, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::Raw)?;
    sys::set_buffer(&fd, sys::Buffer::Send, BUFFER)?;
    // A host may route by source address. A virtual address cannot be bound, and needs no such route.
    let _ = socket::bind(fd.as_raw_fd(), &address(source));
    Ok(fd)
}

fn address(ip: IpAddr) -> SockaddrStorage {
    SocketAddr::new(ip, 0).into()
}

/// Returns an IP packet with a SYN-ACK. The kernel completes the header of IPv4 (raw(7)).
fn packet(from: SocketAddr, to: SocketAddr) -> Vec<u8> {
    let protocol = Protocol::Tcp.number();
    let addresses = [octets(from.ip()), octets(to.ip())].concat();
    let mut segment = [0; TCP as usize];
    segment[0..2].copy_from_slice(&from.port().to_be_bytes());
    segment[2..4].copy_from_slice(&to.port().to_be_bytes());
    segment[12..14].copy_from_slice(&[(TCP / 4) << 4, SYN_ACK]);
    let sum = Sum::default().bytes(&addresses).word(protocol.into()).word(TCP.into());
    let sum = sum.bytes(&segment).finish();
    segment[16..18].copy_from_slice(&sum);
    let header: &[u8] = match from {
        SocketAddr::V4(_) => &[0x45, 0, 0, 0, 0, 0, 0, 0, HOPS, protocol, 0, 0],
        SocketAddr::V6(_) => &[0x60, 0, 0, 0, 0, TCP, protocol, HOPS],
    };
    [header, &addresses, &segment].concat()
}
