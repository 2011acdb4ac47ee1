//! Replies of the DHCPv6 server (RFC 8415).

use std::net::{Ipv6Addr, SocketAddr};

use dhcproto::{
    Decodable as _, Encodable as _,
    v6::{
        DhcpOption, DhcpOptions, IAAddr, IANA, Message, MessageType, OptionCode, Status, StatusCode,
    },
};

use super::{LEASE_SECONDS, Lease, RENEW_SECONDS};

/// Maximum size of a request. Options can be nested, and the decoder is recursive.
const REQUEST_MAX: usize = 512;
/// Type of a server ID that consists of any 16 bytes (RFC 6355).
const DUID_UUID: [u8; 2] = [0, 4];

pub(super) fn reply(
    lease: &Lease,
    _mtu: u32,
    packet: &[u8],
    from: SocketAddr,
) -> Option<(Vec<u8>, SocketAddr)> {
    let address = lease.ipv6.filter(|_| packet.len() <= REQUEST_MAX)?.addr();
    let request = Message::from_bytes(packet).ok()?;
    let server = DhcpOption::ServerId([&DUID_UUID[..], &address.octets()].concat());
    if request.opts().get(OptionCode::ServerId).is_some_and(|chosen| *chosen != server) {
        return None;
    }
    let Some(DhcpOption::IANA(asked)) = request.opts().get(OptionCode::IANA) else { return None };
    let status = |status| DhcpOption::StatusCode(StatusCode { status, msg: String::new() });
    let (kind, answer) = match request.msg_type() {
        MessageType::Solicit => (MessageType::Advertise, assign(asked, address)),
        MessageType::Request | MessageType::Renew | MessageType::Rebind => {
            (MessageType::Reply, assign(asked, address))
        }
        MessageType::Confirm if stale(asked, address).next().is_some() => {
            (MessageType::Reply, status(Status::NotOnLink))
        }
        MessageType::Confirm | MessageType::Release | MessageType::Decline => {
            (MessageType::Reply, status(Status::Success))
        }
        _ => return None,
    };
    let mut options = vec![request.opts().get(OptionCode::ClientId)?.clone(), server, answer];
    // With the highest preference, the client does not wait for other servers.
    options.extend((kind == MessageType::Advertise).then_some(DhcpOption::Preference(u8::MAX)));
    let mut reply = Message::new_with_id(kind, request.xid());
    Some((reply.set_opts(options.into_iter().collect()).to_vec().ok()?, from))
}

/// Returns the client's addresses of earlier leases.
fn stale(asked: &IANA, address: Ipv6Addr) -> impl Iterator<Item = Ipv6Addr> {
    asked.opts.iter().filter_map(move |option| match option {
        DhcpOption::IAAddr(held) if held.addr != address => Some(held.addr),
        _ => None,
    })
}

/// Assigns the address, and withdraws all others.
fn assign(asked: &IANA, address: Ipv6Addr) -> DhcpOption {
    let option = |addr, life| {
        let opts = DhcpOptions::new();
        DhcpOption::IAAddr(IAAddr { addr, preferred_life: life, valid_life: life, opts })
    };
    let withdrawn = stale(asked, address).map(|old| option(old, 0));
    let opts = withdrawn.chain([option(address, LEASE_SECONDS)]).collect();
    DhcpOption::IANA(IANA { id: asked.id, t1: RENEW_SECONDS, t2: 2 * RENEW_SECONDS, opts })
}
