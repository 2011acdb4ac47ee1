//! Probes inside encrypted networks, for nodes that must exchange nothing in the clear.
//!
//! A probe is an Ethernet frame on the device that connects a network's bridge to the tunnel, so it
//! works with both implementations of WireGuard. The tunnel copies it to all nodes of the network,
//! whose bridges hand it to a packet socket instead of the containers.
//!
//! Routers may fragment the tunnel's packets, so a path can be narrow in one direction only. The
//! small probes therefore list the narrow paths that their sender has found: a published port is
//! limited by the node of the task, not by the one that the client connects to.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::{Duration, Instant};

use nix::net::if_::if_nametoindex;
use nix::sys::socket::{self, MsgFlags};
use weft_wireguard::Node;

use super::{PathMtus, SIZES, SMALL, own_interfaces};
use crate::dataplane::{Dataplane, NetworkKey, Overlay};
use crate::kernel::sys;
use crate::mtu;
use crate::names::{self, Mac};

/// The group address that no bridge forwards (IEEE 802.1Q, "nearest bridge").
const DESTINATION: [u8; 6] = [0x01, 0x80, 0xc2, 0, 0, 0x0e];
/// The first EtherType for local use (IEEE 802).
const ETHER_TYPE: u16 = 0x88b5;
const HEADER: usize = 14;
/// Length of a finding in a probe: the tunnel address of a node, and the MTU of the path from it.
const FINDING: usize = 6;
/// Most bytes of findings in a probe, which must pass every path.
const FINDINGS: usize = 180 * FINDING;
/// Time for which a probe counts, as in the host's table.
const KEPT: Duration = Duration::from_secs(25);
/// Time for which it still counts after the path has changed; new probes arrive meanwhile.
const KEPT_AFTER_CHANGE: Duration = Duration::from_secs(5);
/// Room for the large probes of a thousand nodes.
const BUFFER: i32 = 16 << 20;
/// Most probes that are read from a network at a time, because a sender may be faster.
const READS: usize = 1 << 14;

/// An encrypted network with members on this node and on others.
#[derive(Debug)]
struct Segment {
    /// An interface of this node on the network. The other nodes accept no other source.
    source: Mac,
    /// Bytes that encapsulation adds to a packet.
    overhead: u32,
    /// Size of the network's largest packets between the nodes.
    largest: u32,
    /// Endpoint of the node of each remote interface.
    senders: BTreeMap<Mac, IpAddr>,
    /// Endpoints of the other nodes.
    nodes: BTreeSet<IpAddr>,
    /// Index of the device, and the socket that is bound to it.
    socket: Option<(u32, OwnedFd)>,
}

/// The paths that the encrypted networks of one node use.
#[derive(Debug, Default)]
pub struct EncryptedPaths {
    /// Networks by VNI.
    segments: BTreeMap<u32, Segment>,
    /// Time of the last probe of each size from each node.
    heard: BTreeMap<(IpAddr, u32), Instant>,
    /// The last finding of each node about the path from this one, and its time.
    told: BTreeMap<IpAddr, (u32, Instant)>,
    /// Narrow paths from other nodes.
    measured: PathMtus,
    /// Paths that are narrow in either direction.
    narrow: PathMtus,
    /// Tunnel addresses of this node.
    own: Vec<Ipv4Addr>,
    /// Tunnel address of each other node, by its endpoint.
    addresses: BTreeMap<IpAddr, Ipv4Addr>,
}

impl EncryptedPaths {
    /// Starts with the findings of an earlier daemon, which count as probes that arrive `now`.
    pub fn new(earlier: PathMtus, now: Instant) -> Self {
        let heard = earlier.iter().map(|(node, size)| ((*node, *size), now)).collect();
        Self { heard, narrow: earlier, ..Self::default() }
    }

    /// Returns the MTU of each path that is too narrow for a network that uses it.
    pub fn narrow(&self) -> &PathMtus {
        &self.narrow
    }

    /// Returns whether this node shares no encrypted network with another.
    pub fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    /// Takes the networks from `desired`. Returns whether probes would now differ or go to more
    /// nodes.
    pub fn follow(&mut self, desired: &Dataplane, underlay_mtu: Option<u32>) -> bool {
        let mut before = std::mem::take(&mut self.segments);
        let (Some(underlay), Some(tunnel)) = (&desired.underlay, &desired.tunnel) else {
            return false;
        };
        self.own = tunnel.identities.iter().map(|identity| identity.address).collect();
        let address = |node: &Node| Some((node.endpoint, node.identities.first()?.address));
        self.addresses = tunnel.nodes.values().filter_map(address).collect();
        let vtep = underlay.vtep;
        let overhead = mtu::OVERHEAD_V4 + mtu::wireguard(vtep);
        let mut has_news = false;
        for (key, network) in &desired.networks {
            let (NetworkKey::Vni(vni), Some(overlay @ Overlay::Encrypted(_))) =
                (key, network.kind.overlay())
            else {
                continue;
            };
            let old = before.remove(vni);
            let own = Vec::from_iter(own_interfaces(desired, *key).into_iter().map(|(mac, _)| mac));
            let kept = old.as_ref().map(|old| old.source).filter(|it| own.contains(it));
            let Some(source) = kept.or(own.first().copied()) else { continue };
            let senders = BTreeMap::from_iter(desired.remote_members(overlay));
            let nodes: BTreeSet<IpAddr> = senders.values().copied().collect();
            if nodes.is_empty() {
                continue;
            }
            let largest =
                mtu::encrypted(underlay_mtu, Some(underlay.widest()), network.mtu_demand())
                    + overhead;
            has_news |= old.as_ref().is_none_or(|old| {
                (old.source, old.largest) != (source, largest) || !nodes.is_subset(&old.nodes)
            });
            let socket = old.and_then(|old| old.socket);
            let mut segment = Segment { source, overhead, largest, senders, nodes, socket };
            if let Err(error) = segment.listen(&names::vxlan(*vni)) {
                tracing::debug!(%error, vni, "cannot probe the paths of an encrypted network");
            }
            self.segments.insert(*vni, segment);
        }
        has_news
    }

    /// Sends probes to all nodes, on as few networks as possible. The sizes in between are sent
    /// only on networks with a narrow path.
    pub fn probe(&self) {
        let mut segments: Vec<&Segment> = self.segments.values().collect();
        segments.sort_by_key(|segment| Reverse((segment.largest, segment.nodes.len())));
        let mut reached = BTreeSet::new();
        for segment in segments.into_iter().filter(|segment| segment.socket.is_some()) {
            if segment.nodes.is_subset(&reached) {
                continue;
            }
            reached.extend(&segment.nodes);
            // Smallest first: `weft wire` would send a packet and a shorter one after it as one
            // batch, which passes virtual links of any MTU.
            let mut findings: Vec<u8> =
                segment.nodes.iter().filter_map(|node| self.finding(node)).flatten().collect();
            findings.resize(findings.len().max(SMALL as usize), 0);
            findings.chunks(FINDINGS).rev().for_each(|part| segment.send(part));
            let is_narrow = segment.nodes.iter().any(|node| self.narrow.contains_key(node));
            let between = SIZES.into_iter().rev().filter(|it| is_narrow && *it < segment.largest);
            for size in between.chain([segment.largest]) {
                segment.send(&vec![0; (size - segment.overhead) as usize]);
            }
        }
    }

    /// Lets the findings about a node expire soon, because its packets take another path.
    pub fn outdate(&mut self, node: IpAddr, now: Instant) {
        let Some(then) = now.checked_sub(KEPT - KEPT_AFTER_CHANGE) else { return };
        let heard = self.heard.range_mut((node, 0)..=(node, u32::MAX)).map(|(_, at)| at);
        let told = self.told.get_mut(&node).map(|(_, at)| at);
        heard.chain(told).for_each(|at| *at = then.min(*at));
    }

    fn finding(&self, node: &IpAddr) -> Option<[u8; FINDING]> {
        let [high, low] = u16::try_from(*self.measured.get(node)?).ok()?.to_be_bytes();
        let [a, b, c, d] = self.addresses.get(node)?.octets();
        Some([a, b, c, d, high, low])
    }

    /// Reads the probes that have arrived. Returns whether the MTU of a path has changed in either
    /// direction.
    pub fn read(&mut self, now: Instant) -> bool {
        let heard_before = BTreeSet::from_iter(self.heard.keys().map(|(node, _)| *node));
        for segment in self.segments.values() {
            for (node, size, told) in segment.arrivals(&self.own) {
                self.heard.insert((node, size), now);
                self.told.extend(told.map(|mtu| (node, (mtu, now))));
            }
        }
        self.heard.retain(|_, at| now.duration_since(*at) < KEPT);
        self.told.retain(|_, (_, at)| now.duration_since(*at) < KEPT);
        let is_narrow = |node: &IpAddr, size: &mut u32| {
            self.segments.values().any(|it| it.largest > *size && it.nodes.contains(node))
        };
        // The largest size of each node is its last, and replaces the others.
        let mut measured = PathMtus::new();
        measured.extend(self.heard.keys().map(|(node, size)| (*node, mtu::MINIMUM.max(*size))));
        // The largest of a node's first probes may still be on its way.
        measured.retain(|node, _| heard_before.contains(node));
        let mut narrow = measured.clone();
        for (node, (told, _)) in &self.told {
            let size = narrow.entry(*node).or_insert(u32::MAX);
            *size = mtu::MINIMUM.max(*told).min(*size);
        }
        measured.retain(is_narrow);
        narrow.retain(is_narrow);
        let changed = measured != self.measured || narrow != self.narrow;
        (self.measured, self.narrow) = (measured, narrow);
        changed
    }
}

impl Segment {
    /// Opens the socket, again if the device was created anew.
    fn listen(&mut self, device: &str) -> io::Result<()> {
        let index = if_nametoindex(device)?;
        if self.socket.as_ref().is_none_or(|(bound, _)| *bound != index) {
            let fd = sys::packet_socket(index, ETHER_TYPE)?;
            sys::set_buffer(&fd, sys::Buffer::Receive, BUFFER)?;
            self.socket = Some((index, fd));
        }
        Ok(())
    }

    fn send(&self, payload: &[u8]) {
        let Some((_, fd)) = &self.socket else { return };
        let frame = [&DESTINATION[..], &self.source.0, &ETHER_TYPE.to_be_bytes(), payload].concat();
        // A probe that cannot be sent is a lost one.
        let _ = socket::send(fd.as_raw_fd(), &frame, MsgFlags::empty());
    }

    /// Returns the node of each waiting probe, the size that it had between the nodes, and its
    /// finding about one of the `own` tunnel addresses.
    fn arrivals(&self, own: &[Ipv4Addr]) -> Vec<(IpAddr, u32, Option<u32>)> {
        let mut arrivals = Vec::new();
        let Some((_, fd)) = &self.socket else { return arrivals };
        for _ in 0..READS {
            let mut frame = [0; HEADER + FINDINGS];
            let Ok(length) = socket::recv(fd.as_raw_fd(), &mut frame, MsgFlags::MSG_TRUNC) else {
                break;
            };
            let source = frame[6..12].try_into().ok().map(Mac);
            let Some(node) = source.and_then(|it| self.senders.get(&it)) else { continue };
            let (findings, _) = frame[HEADER..].as_chunks::<FINDING>();
            let told = findings.iter().find_map(|&[a, b, c, d, high, low]| {
                let mtu = u32::from(u16::from_be_bytes([high, low]));
                own.contains(&Ipv4Addr::new(a, b, c, d)).then_some(mtu)
            });
            arrivals.push((*node, length.saturating_sub(HEADER) as u32 + self.overhead, told));
        }
        arrivals
    }
}
