//! Test packets on the data path between nodes: as large as those of overlay networks, to the UDP
//! ports of VXLAN and WireGuard, through the firewalls of both hosts.
//!
//! The kernel uses these ports itself. A raw socket gets a copy of every packet that the host's
//! firewall has accepted (raw(7)). Both nodes send and receive at the same time.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, SocketAddr, UdpSocket},
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use socket2::{Domain, Protocol, SockFilter, Socket, Type};

use super::ping;

/// Length of a probe's random ID, which separates it from other probes.
pub const TOKEN: usize = 8;
/// Lengths of the IPv4, IPv6 and UDP headers.
const IPV4: usize = 20;
const IPV6: usize = 40;
const UDP: usize = 8;
/// A VXLAN header without the required flag, so that the kernel drops the packet (RFC 7348, section
/// 5).
const NO_VXLAN: [u8; 8] = [0; 8];
/// Magic bytes of a probe's packet, after that header.
const MAGIC: [u8; 4] = *b"WFTP";
const ROUND: Duration = Duration::from_millis(100);
/// Minimum number of rounds, so that one lost packet does not count as a blocked port.
const ROUNDS: u32 = 3;
/// Maximum time to wait for packets.
const PATIENCE: Duration = Duration::from_millis(1200);
/// Maximum time to send to nodes that do not respond.
const LONGEST: Duration = Duration::from_secs(6);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Packet {
    /// Destination UDP port.
    pub port: u16,
    /// Whether it has the size that the networks need.
    pub large: bool,
}

impl Packet {
    /// Returns a small packet for each port, and a large one if a size is given.
    pub fn to(ports: &[u16], size: Option<u32>) -> impl Iterator<Item = Self> {
        let kinds = if size.is_some() { &[false, true][..] } else { &[false][..] };
        ports.iter().flat_map(|port| kinds.iter().map(|large| Self { port: *port, large: *large }))
    }
}

/// One node's part of a probe.
#[derive(Clone, Debug)]
pub struct Probe {
    /// Random ID, the same on both nodes.
    pub token: [u8; TOKEN],
    /// Data path of this node.
    pub own: IpAddr,
    /// Size of large packets in bytes, including the IP header; `None` if no network needs it.
    pub size: Option<u32>,
    /// Packets to send, by node.
    pub sends: BTreeSet<(IpAddr, Packet)>,
    /// Packets to expect, by node.
    pub awaits: BTreeSet<(IpAddr, Packet)>,
}

impl Probe {
    /// Sends and receives packets until all expected ones have arrived, for at most a second, and
    /// returns the received ones. Blocks.
    pub fn run(&self) -> io::Result<BTreeSet<(IpAddr, Packet)>> {
        let all = |rounds: u32, arrived: &_| rounds >= ROUNDS && self.awaits.is_subset(arrived);
        self.exchange(PATIENCE, all)
    }

    /// Sends and receives packets until `ended` is set, since the other nodes start at an unknown
    /// time.
    pub fn run_while(&self, ended: &AtomicBool) -> io::Result<BTreeSet<(IpAddr, Packet)>> {
        self.exchange(LONGEST, |_, _| ended.load(Ordering::Relaxed))
    }

    fn exchange(
        &self,
        longest: Duration,
        enough: impl Fn(u32, &BTreeSet<(IpAddr, Packet)>) -> bool,
    ) -> io::Result<BTreeSet<(IpAddr, Packet)>> {
        let listener = listen(self.own.is_ipv6())?;
        let sender = UdpSocket::bind(SocketAddr::new(self.own, 0))?;
        ping::forbid_fragmentation(&sender, self.own.is_ipv6())?;
        let (small, large) = (self.payload(ping::SMALL), self.size.map(|size| self.payload(size)));
        let until = Instant::now() + longest;
        let (mut arrived, mut rounds) = (BTreeSet::new(), 0);
        while Instant::now() < until && !enough(rounds, &arrived) {
            for (to, packet) in &self.sends {
                let payload = if packet.large { large.as_ref() } else { Some(&small) };
                if let Some(payload) = payload {
                    // A packet that the host itself blocks does not arrive.
                    let _ = sender.send_to(payload, (*to, packet.port));
                }
            }
            rounds += 1;
            let next = Instant::now() + ROUND;
            while Instant::now() < next && ping::is_readable(&listener, next)? {
                let Ok((from, bytes)) = ping::receive(&listener) else { continue };
                let datagram =
                    if self.own.is_ipv6() { &bytes[..] } else { ping::after_ipv4(&bytes) };
                arrived.extend(read(datagram, &self.token).map(|packet| (from, packet)));
            }
        }
        Ok(arrived)
    }

    /// Returns the payload for an IP packet of this size.
    fn payload(&self, size: u32) -> Vec<u8> {
        let header = UDP + if self.own.is_ipv6() { IPV6 } else { IPV4 };
        let mut bytes = [&NO_VXLAN[..], &MAGIC, &self.token].concat();
        bytes.resize((size as usize).saturating_sub(header).max(bytes.len()), 0);
        bytes
    }
}

/// Parses a datagram of this probe, including the UDP header.
fn read(datagram: &[u8], token: &[u8; TOKEN]) -> Option<Packet> {
    let port = u16::from_be_bytes(datagram.get(2..4)?.try_into().ok()?);
    let rest = datagram.get(UDP + NO_VXLAN.len()..)?.strip_prefix(&MAGIC)?;
    // A small packet has the same size for both address families.
    let large = datagram.len() + IPV4 > ping::SMALL as usize;
    rest.starts_with(token).then_some(Packet { port, large })
}

/// Opens a raw socket for UDP. Its filter copies only probes to it, since a host may receive a
/// million packets per second.
fn listen(v6: bool) -> io::Result<Socket> {
    let family = if v6 { Domain::IPV6 } else { Domain::IPV4 };
    let socket = Socket::new(family, Type::RAW.nonblocking(), Some(Protocol::UDP))?;
    // Codes of classic BPF have 16 bits.
    let step = |code: u32, jt, jf, k| SockFilter::new(code as u16, jt, jf, k);
    let magic = (UDP + NO_VXLAN.len()) as u32;
    // X is the length of the IPv4 header; IPv6 sockets receive none.
    let header = match v6 {
        false => step(libc::BPF_LDX | libc::BPF_B | libc::BPF_MSH, 0, 0, 0),
        true => step(libc::BPF_LDX | libc::BPF_W | libc::BPF_IMM, 0, 0, 0),
    };
    socket.attach_filter(&[
        header,
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_IND, 0, 0, magic),
        step(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 0, 1, u32::from_be_bytes(MAGIC)),
        step(libc::BPF_RET | libc::BPF_K, 0, 0, u32::MAX),
        step(libc::BPF_RET | libc::BPF_K, 0, 0, 0),
    ])?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    const V4: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
    const V6: IpAddr = IpAddr::V6(std::net::Ipv6Addr::LOCALHOST);

    fn probe(own: IpAddr, ports: &[u16], size: Option<u32>) -> Probe {
        let sends: BTreeSet<_> = Packet::to(ports, size).map(|packet| (own, packet)).collect();
        Probe { token: *b"12345678", own, size, awaits: sends.clone(), sends }
    }

    #[test]
    fn packets_of_other_probes_are_ignored() {
        let ours = probe(V4, &[], Some(1500));
        for (size, large) in [(ping::SMALL, false), (1500, true)] {
            let datagram = [&[0, 1, 0x12, 0xb5, 0, 0, 0, 0], &ours.payload(size)[..]].concat();
            assert_eq!(datagram.len() + IPV4, size as usize);
            assert_eq!(read(&datagram, &ours.token), Some(Packet { port: 4789, large }));
            assert_eq!(read(&datagram, b"87654321"), None);
            assert_eq!(read(&datagram[..20], &ours.token), None);
        }
    }

    #[test]
    fn packets_are_received_on_a_port_in_use() {
        ping::tests::enter_new_namespace();
        for own in [V4, V6] {
            let holder = UdpSocket::bind((own, 0)).unwrap();
            let port = holder.local_addr().unwrap().port();
            for size in [Some(1500), None] {
                let probe = probe(own, &[port], size);
                assert_eq!(probe.run().unwrap(), probe.awaits, "{own} {size:?}");
            }
        }
    }
}
