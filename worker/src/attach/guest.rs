//! Automatic configuration of a virtual machine: DHCP, DHCPv6 and router advertisements.
//!
//! A link has one machine, so every client gets the same lease and nothing is stored.

mod advertisement;
mod dhcp4;
mod dhcp6;

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
    panic::catch_unwind,
    time::Duration,
};

use ipnet::{Ipv4Net, Ipv6Net};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::{net::UdpSocket, task::JoinSet};
use weft_overlay::kernel::router::{GUEST_LINK, GuestLink, LINK_LOCAL};

/// Duration of a lease. It is long, so that machines outlast a daemon that is stopped.
const LEASE_SECONDS: u32 = 7 * 24 * 3600;
/// Time after which a machine asks again and learns of changes.
const RENEW_SECONDS: u32 = 600;
/// Pause after each packet, which limits the work that a machine can cause.
const PAUSE: Duration = Duration::from_millis(20);
const ALL_DHCP_SERVERS: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 1, 2);

/// Configuration of a machine on one network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Lease {
    pub(super) name: String,
    /// Name of the network, as the search domain.
    pub(super) domain: String,
    /// Address and gateway.
    pub(super) ipv4: Option<(Ipv4Net, Ipv4Addr)>,
    pub(super) ipv6: Option<Ipv6Net>,
    /// Address of the DHCP and DNS server.
    pub(super) server: Ipv4Addr,
    /// Whether this network provides the default routes.
    pub(super) default_route: bool,
}

/// Returns the reply to a packet from an address, and its destination.
type Responder = fn(&Lease, u32, &[u8], SocketAddr) -> Option<(Vec<u8>, SocketAddr)>;

/// Starts the servers on a link of the calling thread's namespace. They end with the result.
pub(super) fn serve(lease: &Lease, link: GuestLink) -> io::Result<JoinSet<()>> {
    let mut tasks = JoinSet::new();
    if lease.ipv4.is_some() {
        let address = (Ipv4Addr::UNSPECIFIED, dhcproto::v4::SERVER_PORT).into();
        let socket = bind(address, Type::DGRAM, Protocol::UDP)?;
        socket.set_broadcast(true)?;
        tasks.spawn(respond(register(socket)?, lease.clone(), link.mtu, dhcp4::reply));
    }
    if let Some(address) = lease.ipv6 {
        let any = (Ipv6Addr::UNSPECIFIED, dhcproto::v6::SERVER_PORT).into();
        let socket = bind(any, Type::DGRAM, Protocol::UDP)?;
        socket.join_multicast_v6(&ALL_DHCP_SERVERS, link.index)?;
        tasks.spawn(respond(register(socket)?, lease.clone(), link.mtu, dhcp6::reply));

        let own = SocketAddrV6::new(LINK_LOCAL, 0, 0, link.index).into();
        let socket = bind(own, Type::RAW, Protocol::ICMPV6)?;
        // Receivers ignore advertisements that a router may have forwarded (RFC 4861, 6.1.2).
        socket.set_multicast_hops_v6(255)?;
        socket.set_multicast_loop_v6(false)?;
        let packet = advertisement::encode(lease, address, link.mtu);
        tasks.spawn(advertisement::send(register(socket)?, packet));
    }
    Ok(tasks)
}

fn bind(address: SocketAddr, kind: Type, protocol: Protocol) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, Some(protocol))?;
    socket.bind_device(Some(GUEST_LINK.as_bytes()))?;
    if address.is_ipv6() {
        // The address of a new link may still be tentative.
        socket.set_freebind_v6(true)?;
    }
    socket.bind(&address.into())?;
    Ok(socket)
}

fn register(socket: Socket) -> io::Result<UdpSocket> {
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket.into())
}

async fn respond(socket: UdpSocket, lease: Lease, mtu: u32, responder: Responder) {
    let mut buffer = [0; 1500];
    loop {
        if let Ok((length, from)) = socket.recv_from(&mut buffer).await
            && let Some((reply, to)) = reply(responder, &lease, mtu, &buffer[..length], from)
            && let Err(error) = socket.send_to(&reply, to).await
        {
            tracing::debug!(machine = lease.name, %error, "failed to send a DHCP reply");
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn reply(
    responder: Responder,
    lease: &Lease,
    mtu: u32,
    packet: &[u8],
    from: SocketAddr,
) -> Option<(Vec<u8>, SocketAddr)> {
    // The decoder panics on some malformed options.
    catch_unwind(|| responder(lease, mtu, packet, from)).ok()?
}

/// Returns the replies of both servers to a packet, for the fuzzer.
pub fn dhcp_replies(packet: &[u8], from: SocketAddr) -> [Option<(Vec<u8>, SocketAddr)>; 2] {
    let server = Ipv4Addr::new(10, 0, 0, 1);
    let lease = Lease {
        name: "vm".into(),
        domain: "net".into(),
        ipv4: "10.0.0.2/24".parse().ok().zip(Some(server)),
        ipv6: "fd00::2/64".parse().ok(),
        server,
        default_route: true,
    };
    [dhcp4::reply, dhcp6::reply].map(|responder| reply(responder, &lease, 1450, packet, from))
}
