//! Replies of the DHCP server (RFC 2131).

use std::net::{Ipv4Addr, SocketAddr};

use dhcproto::{
    Decodable as _, Encodable as _,
    v4::{CLIENT_PORT, DhcpOption, MIN_PACKET_SIZE, Message, MessageType, Opcode, OptionCode},
};
use ipnet::Ipv4Net;

use super::{LEASE_SECONDS, Lease, RENEW_SECONDS};

const NONE: Ipv4Addr = Ipv4Addr::UNSPECIFIED;

pub(super) fn reply(
    lease: &Lease,
    mtu: u32,
    packet: &[u8],
    _from: SocketAddr,
) -> Option<(Vec<u8>, SocketAddr)> {
    let (net, gateway) = lease.ipv4?;
    let request = Message::from_bytes(packet).ok().filter(|request| request.hlen() == 6)?;
    let kind = reply_type(&request, net.addr(), lease.server)?;
    let mut reply = Message::new_with_id(request.xid(), NONE, NONE, NONE, NONE, request.chaddr());
    let mut all = vec![DhcpOption::MessageType(kind), DhcpOption::ServerIdentifier(lease.server)];
    all.extend(request.opts().get(OptionCode::ClientIdentifier).cloned());
    if kind != MessageType::Nak {
        reply.set_yiaddr(net.addr());
        all.extend(options(lease, net, gateway, mtu));
    }
    reply.set_opcode(Opcode::BootReply).set_flags(request.flags());
    let mut bytes = reply.set_opts(all.into_iter().collect()).to_vec().ok()?;
    bytes.resize(bytes.len().max(MIN_PACKET_SIZE), 0);
    let to = if request.ciaddr() == net.addr() { net.addr() } else { Ipv4Addr::BROADCAST };
    Some((bytes, (to, CLIENT_PORT).into()))
}

fn reply_type(request: &Message, address: Ipv4Addr, server: Ipv4Addr) -> Option<MessageType> {
    let wanted = match request.opts().get(OptionCode::RequestedIpAddress) {
        Some(DhcpOption::RequestedIpAddress(wanted)) => *wanted,
        _ => request.ciaddr(),
    };
    let chosen = request.opts().get(OptionCode::ServerIdentifier);
    let ours = chosen.is_none_or(|chosen| *chosen == DhcpOption::ServerIdentifier(server));
    match request.opts().msg_type().filter(|_| ours)? {
        MessageType::Discover => Some(MessageType::Offer),
        MessageType::Request if wanted == address => Some(MessageType::Ack),
        MessageType::Request => Some(MessageType::Nak),
        _ => None,
    }
}

fn options(lease: &Lease, net: Ipv4Net, gateway: Ipv4Addr, mtu: u32) -> Vec<DhcpOption> {
    let mut routes = vec![(lease.server.into(), gateway)];
    // Clients that understand classless routes ignore the router option (RFC 3442).
    routes.extend(lease.default_route.then(|| (Ipv4Net::default(), gateway)));
    let mut options = vec![
        DhcpOption::SubnetMask(net.netmask()),
        DhcpOption::ClasslessStaticRoute(routes),
        DhcpOption::DomainNameServer(vec![lease.server]),
        DhcpOption::Hostname(lease.name.clone()),
        DhcpOption::DomainName(lease.domain.clone()),
        DhcpOption::InterfaceMtu(u16::try_from(mtu).unwrap_or(u16::MAX)),
        DhcpOption::AddressLeaseTime(LEASE_SECONDS),
        DhcpOption::Renewal(RENEW_SECONDS),
    ];
    options.extend(lease.default_route.then(|| DhcpOption::Router(vec![gateway])));
    options
}
