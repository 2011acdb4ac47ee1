//! Probes of the tasks on nodes that have stopped sending heartbeats.
//!
//! The daemon of such a node may only be restarting, or cut off from the managers. Its containers
//! then still answer ARP requests and neighbour solicitations, which no policy filters. A node
//! whose tasks answer none is unreachable.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::{AsRawFd, OwnedFd};

use nix::net::if_::if_nametoindex;
use nix::sys::socket::{self, MsgFlags};
use weft_wireguard::packet::checksum::Sum;

use super::{Interface, own_interfaces};
use crate::dataplane::{Dataplane, NetworkKey};
use crate::kernel::sys;
use crate::names::{self, Mac};

/// Rounds without an answer after which a node is unreachable. Rounds are counted instead of time,
/// so that a stalled daemon does not blame the other node.
const ROUNDS: u32 = 5;
/// Most probes for each node and network in a round. They go from all of this node's interfaces in
/// turn, because a node without a daemon cannot answer one that is newer than its assignments.
const PROBES: usize = 8;
/// Most answers that are read from a network in a round, and room for more than that.
const READS: usize = 1 << 13;
const BUFFER: i32 = 32 << 20;

const ARP: u16 = 0x0806;
const IPV6: u16 = 0x86dd;
const ICMPV6: u8 = 58;
const ARP_REPLY: u32 = 2;
const NEIGHBOUR_ADVERTISEMENT: u32 = 136;

/// A socket filter that passes the Ethernet header of ARP replies and neighbour advertisements.
const ANSWERS: [libc::sock_filter; 11] = [
    step(libc::BPF_LD | libc::BPF_H | libc::BPF_ABS, 12, 0, 0),
    step(libc::BPF_JMP | libc::BPF_JEQ, ARP as u32, 0, 2),
    step(libc::BPF_LD | libc::BPF_H | libc::BPF_ABS, 20, 0, 0),
    step(libc::BPF_JMP | libc::BPF_JEQ, ARP_REPLY, 5, 6),
    step(libc::BPF_JMP | libc::BPF_JEQ, IPV6 as u32, 0, 5),
    step(libc::BPF_LD | libc::BPF_B | libc::BPF_ABS, 20, 0, 0),
    step(libc::BPF_JMP | libc::BPF_JEQ, ICMPV6 as u32, 0, 3),
    step(libc::BPF_LD | libc::BPF_B | libc::BPF_ABS, 54, 0, 0),
    step(libc::BPF_JMP | libc::BPF_JEQ, NEIGHBOUR_ADVERTISEMENT, 0, 1),
    step(libc::BPF_RET, 14, 0, 0),
    step(libc::BPF_RET, 0, 0, 0),
];

const fn step(code: u32, k: u32, jt: u8, jf: u8) -> libc::sock_filter {
    libc::sock_filter { code: code as u16, jt, jf, k }
}

/// The silent nodes that share an overlay with this one.
#[derive(Debug, Default)]
pub struct SilentNodes {
    /// Networks by VNI.
    segments: BTreeMap<u32, Segment>,
    /// Rounds since the last answer of each node, by its endpoint.
    unanswered: BTreeMap<IpAddr, u32>,
    round: usize,
}

#[derive(Debug)]
struct Segment {
    /// Index of the device that leads to the other nodes, and a socket on it.
    socket: (u32, OwnedFd),
    /// Node of each silent task.
    tasks: BTreeMap<Mac, IpAddr>,
    /// Frames for each node, at least one.
    probes: BTreeMap<IpAddr, Vec<Vec<u8>>>,
}

impl SilentNodes {
    pub fn is_empty(&self) -> bool {
        self.unanswered.is_empty()
    }

    /// Returns the endpoints of the nodes that do not answer.
    pub fn unreachable(&self) -> BTreeSet<IpAddr> {
        self.unanswered.iter().filter(|(_, rounds)| **rounds > ROUNDS).map(|(it, _)| *it).collect()
    }

    /// Takes the silent tasks from `desired`. A node that cannot be probed counts as reachable.
    pub fn follow(&mut self, desired: &Dataplane) {
        let mut before = std::mem::take(&mut self.segments);
        for key in BTreeSet::from_iter(desired.silent.iter().map(|task| task.network)) {
            let NetworkKey::Vni(vni) = key else { continue };
            match Segment::new(desired, vni, before.remove(&vni)) {
                Ok(segment) => self.segments.extend([(vni, segment)]),
                Err(error) => {
                    tracing::debug!(%error, vni, "cannot probe the tasks of a silent node")
                }
            }
        }
        let nodes = self.segments.values().flat_map(|segment| segment.probes.keys());
        let rounds = |node| self.unanswered.get(node).copied().unwrap_or(0);
        self.unanswered = nodes.map(|node| (*node, rounds(node))).collect();
    }

    /// Reads the answers since the last round, and sends the next.
    pub fn round(&mut self) {
        let mut answered = BTreeSet::new();
        self.segments.values().for_each(|segment| segment.read(&mut answered));
        for (node, rounds) in &mut self.unanswered {
            *rounds = if answered.contains(node) { 1 } else { rounds.saturating_add(1) };
        }
        for Segment { socket: (_, fd), probes, .. } in self.segments.values() {
            for frames in probes.values() {
                let turn = frames.iter().cycle().skip(self.round * PROBES % frames.len());
                for frame in turn.take(PROBES.min(frames.len())) {
                    // A probe that cannot be sent is a lost one.
                    let _ = socket::send(fd.as_raw_fd(), frame, MsgFlags::empty());
                }
            }
        }
        self.round += 1;
    }
}

impl Segment {
    fn new(desired: &Dataplane, vni: u32, old: Option<Self>) -> std::io::Result<Self> {
        let (key, index) = (NetworkKey::Vni(vni), if_nametoindex(names::vxlan(vni).as_str())?);
        let socket = match old.filter(|old| old.socket.0 == index) {
            Some(old) => old.socket,
            None => {
                // The bridge takes a frame before any socket for a single protocol gets it.
                let fd = sys::packet_socket(index, libc::ETH_P_ALL as u16)?;
                sys::attach_filter(&fd, &ANSWERS)?;
                sys::set_buffer(&fd, sys::Buffer::Receive, BUFFER)?;
                (index, fd)
            }
        };
        let own = own_interfaces(desired, key);
        let mut by_node: BTreeMap<IpAddr, Vec<Interface>> = BTreeMap::new();
        let mut tasks = BTreeMap::new();
        for task in desired.silent.iter().filter(|task| task.network == key) {
            by_node.entry(task.node).or_default().push((task.mac, task.addresses.clone()));
            tasks.insert(task.mac, task.node);
        }
        let probes = by_node.into_iter().filter_map(|(node, theirs)| {
            let pairs = own.iter().cycle().zip(theirs.iter().cycle());
            let pairs = pairs.take(own.len().max(theirs.len()));
            let frames = Vec::from_iter(pairs.filter_map(|(from, to)| request(from, to)));
            (!frames.is_empty()).then_some((node, frames))
        });
        Ok(Self { socket, tasks, probes: probes.collect() })
    }

    /// Adds the nodes whose answers have arrived. A flood may have displaced answers, and then
    /// counts for all.
    fn read(&self, answered: &mut BTreeSet<IpAddr>) {
        for _ in 0..READS {
            let mut frame = [0; 12];
            if socket::recv(self.socket.1.as_raw_fd(), &mut frame, MsgFlags::empty()).is_err() {
                return;
            }
            answered.extend(frame.last_chunk().and_then(|source| self.tasks.get(&Mac(*source))));
        }
        answered.extend(self.probes.keys());
    }
}

/// Returns a frame that asks an interface for its own MAC, if the two share an address family.
fn request((own, sources): &Interface, (theirs, targets): &Interface) -> Option<Vec<u8>> {
    let mut pairs = sources.iter().flat_map(|from| targets.iter().map(move |to| (from, to)));
    let (ether_type, packet) = pairs.find_map(|pair| match pair {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            // A request for Ethernet and IPv4 (RFC 826).
            let head = [0, 1, 8, 0, 6, 4, 0, 1];
            Some((ARP, [&head[..], &own.0, &from.octets(), &[0; 6], &to.octets()].concat()))
        }
        (IpAddr::V6(from), IpAddr::V6(to)) => Some((IPV6, solicitation(*own, from, to))),
        _ => None,
    })?;
    Some([&theirs.0[..], &own.0, &ether_type.to_be_bytes(), &packet].concat())
}

/// Returns a neighbour solicitation with the sender's MAC (RFC 4861, section 4.3).
fn solicitation(mac: Mac, from: &Ipv6Addr, to: &Ipv6Addr) -> Vec<u8> {
    let addresses = [from.octets(), to.octets()].concat();
    let mut message = [&[135, 0, 0, 0, 0, 0, 0, 0][..], &to.octets(), &[1, 1], &mac.0].concat();
    let length = message.len() as u8;
    let sum = Sum::default().bytes(&addresses).word(ICMPV6.into()).word(length.into());
    let sum = sum.bytes(&message).finish();
    message[2..4].copy_from_slice(&sum);
    [&[0x60, 0, 0, 0, 0, length, ICMPV6, 255][..], &addresses, &message].concat()
}
