//! Routers may mark packets instead of dropping them, and the containers see the marks: explicit
//! congestion notification (RFC 3168) through the tunnel (RFC 6040).

use std::{io::IoSliceMut, net::UdpSocket, os::fd::AsRawFd};

use nix::{
    cmsg_space,
    sys::socket::{
        ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, setsockopt,
        sockopt::{IpRecvTos, Ipv4Tos},
    },
};
use weft_wireguard::Reason;

use crate::lab::{Host, World, flow};

/// ECN marks: not supported by the flow; supported; a router was congested.
const NONE: u8 = 0;
const CAPABLE: u8 = 2;
const CONGESTED: u8 = 3;
/// Bytes of a TCP flow.
const FLOW: usize = 4 << 20;

/// Returns two connected nodes, whose underlay is IPv4 or, with `fd77::`, IPv6.
fn world(underlay: &str) -> World {
    // An engine follows its peer, so one packet to an IPv4 endpoint could keep both on IPv4.
    let mut world = World::without_engines(2, 1);
    for host in &mut world.hosts {
        host.host.sh(&format!("ip address add fd77::{}/64 dev u0 nodad", host.number));
        host.start();
    }
    for host in &world.hosts {
        let mut config = world.config(host.number);
        for (number, node) in &mut config.nodes {
            node.endpoint = format!("{underlay}{number}").parse().unwrap();
        }
        host.client().set(config).unwrap();
    }
    let [a, b] = &world.hosts[..] else { unreachable!() };
    a.meet(b);
    world
}

/// Marks the packets to a node that match `rule` as if a router was congested.
fn congest(host: &Host, rule: &str) {
    host.host.sh(&format!(
        "nft add table inet marks
         nft 'add chain inet marks in {{ type filter hook prerouting priority -300; }}'
         nft add rule inet marks in udp dport 51820 {rule}"
    ));
}

/// Sends one datagram with a mark; returns the mark that it arrives with.
fn passes(from: &UdpSocket, to: &UdpSocket, mark: u8) -> Option<u8> {
    setsockopt(from, Ipv4Tos, &mark.into()).unwrap();
    from.send_to(b"?", to.local_addr().unwrap()).unwrap();
    let (mut bytes, mut control) = ([0; 64], cmsg_space!(i32));
    let mut pieces = [IoSliceMut::new(&mut bytes)];
    let flags = MsgFlags::empty();
    let fd = to.as_raw_fd();
    let message = recvmsg::<SockaddrStorage>(fd, &mut pieces, Some(&mut control), flags).ok()?;
    message.cmsgs().unwrap().find_map(|control| match control {
        ControlMessageOwned::Ipv4Tos(class) => Some(class),
        _ => None,
    })
}

/// Returns a socket in each container; the second reports the marks of received datagrams.
fn sockets(a: &Host, b: &Host) -> (UdpSocket, UdpSocket) {
    let sockets = (a.guest.udp("10.0.0.1:7000"), b.guest.udp("10.0.0.2:7000"));
    setsockopt(&sockets.1, IpRecvTos, &true).unwrap();
    sockets
}

/// Returns the number of packets that a container has received with the congestion mark.
fn congested(host: &Host) -> u64 {
    let text = host.guest.sh("cat /proc/net/netstat");
    let mut lines = text.lines().filter(|line| line.starts_with("IpExt:"));
    let (names, values) = (lines.next().unwrap(), lines.next().unwrap());
    let mut fields = names.split(' ').zip(values.split(' '));
    fields.find(|(name, _)| *name == "InCEPkts").unwrap().1.parse().unwrap()
}

fn marks_pass(underlay: &str, rule: &str) {
    let world = world(underlay);
    let [a, b] = &world.hosts[..] else { unreachable!() };
    let (from, to) = sockets(a, b);
    for mark in [NONE, CAPABLE, CONGESTED] {
        assert_eq!(passes(&from, &to, mark), Some(mark), "no router is congested");
    }
    // The outer header shows that the flow supports ECN; otherwise it would not be marked.
    congest(b, rule);
    assert_eq!(passes(&from, &to, CAPABLE), Some(CONGESTED));
    assert_eq!(passes(&from, &to, NONE), Some(NONE));
}

#[test]
fn congestion_marks_are_delivered_over_ipv4() {
    marks_pass("10.99.0.", "ip ecn ect0 ip ecn set ce");
}

#[test]
fn congestion_marks_are_delivered_over_ipv6() {
    // `ip6 ecn set ce` writes a single byte of the header, which Linux 7.3 skips.
    marks_pass("fd77::", "ip6 ecn ect0 @nh,0,16 set @nh,0,16 or 0x30");
}

#[test]
fn marked_packet_of_a_flow_without_ecn_is_dropped_and_counted() {
    let world = world("10.99.0.");
    let [a, b] = &world.hosts[..] else { unreachable!() };
    let (from, to) = sockets(a, b);
    congest(b, "ip ecn set ce");
    assert_eq!(passes(&from, &to, NONE), None);
    // Packets that the container's kernel sends by itself may be included.
    let lost = b.status().peers[&1].drops.get(&Reason::Congested).copied();
    assert!(lost.is_some_and(|lost| lost >= 1), "{:?}", b.status());
    assert_eq!(passes(&from, &to, CAPABLE), Some(CONGESTED));
}

/// Tests large frames, and single packets on an underlay with a smaller MTU than the engine
/// expects.
#[test]
fn tcp_flows_see_congestion_and_arrive_complete() {
    for mtu in [1500, 1300] {
        let world = world("10.99.0.");
        let [a, b] = &world.hosts[..] else { unreachable!() };
        for host in [a, b] {
            host.guest.sh("sysctl -qw net.ipv4.tcp_ecn=1");
            host.host.sh(&format!("ip link set u0 mtu {mtu}"));
        }
        congest(b, "ip ecn ect0 ip ecn set ce");
        flow(a, b, &b.inner(), 5001, FLOW).join().unwrap();
        assert!(congested(b) > 0, "no packet was marked; MTU {mtu}");
    }
}
