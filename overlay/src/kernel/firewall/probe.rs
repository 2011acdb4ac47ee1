//! Sends a packet from a container of each network towards the outside, and finds out how far it
//! gets. The packet is dropped after the last filter of the forward hook, so it never leaves the
//! host.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use parking_lot::Mutex;

use super::checkpoints::Checkpoints;
use super::{Chain, MARKED};
use crate::dataplane::{Dataplane, Kind, NetworkKey, Sandbox};
use crate::kernel::KernelError;
use crate::kernel::netns::NetnsHandle;
use crate::names;

/// Destinations, from the ranges for documentation (RFC 5737, RFC 3849).
const OUTSIDE: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(203, 0, 113, 219)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0x9338, 0, 0, 0, 0, 1)),
];
/// First port of traceroute.
const PORT: u16 = 33434;
const SENDERS_MAX: usize = 64;
/// The first packets may wait for the gateway's MAC address.
const ROUNDS: u32 = 10;
const ROUND: Duration = Duration::from_millis(100);

/// The checkpoints of one probe would drop the packets of another.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// The way of one packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Passage {
    pub bridge: String,
    /// Whether the bridge is ours; one of the administrator may have other machines.
    pub is_own_bridge: bool,
    pub source: IpAddr,
    pub outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Passed,
    /// The packet has not reached the forward hook.
    NotRouted,
    /// One of these chains has dropped it; none if it was our own table or an unknown filter.
    Dropped(Vec<Chain>),
}

struct Sender {
    socket: UdpSocket,
    to: IpAddr,
    passage: Passage,
}

/// Tests each network and family that has a container with a way out. `chains` are those of other
/// firewalls on the forward hook. Blocks for up to a second.
pub fn forwarding(dataplane: &Dataplane, chains: &[Chain]) -> Result<Vec<Passage>, KernelError> {
    let senders = senders(dataplane)?;
    if senders.is_empty() {
        return Ok(Vec::new());
    }
    let _only = ONE_AT_A_TIME.lock();
    // Of two chains with one priority the newer runs first, so a checkpoint precedes all others.
    let around = chains.iter().flat_map(|chain| [chain.priority, chain.priority.saturating_add(1)]);
    let mut priorities: Vec<i32> = around.chain([i32::MIN, MARKED.start, i32::MAX - 1]).collect();
    priorities.sort_unstable();
    priorities.dedup();
    let flows: Vec<_> = senders.iter().map(|sender| (sender.passage.source, sender.to)).collect();
    let mut checkpoints = Checkpoints::install(&priorities, &flows)?;
    let mut reached = Vec::new();
    for _ in 0..ROUNDS {
        for sender in &senders {
            // The error is that of a firewall that has rejected an earlier packet.
            let _ = sender.socket.send(&[]);
        }
        std::thread::sleep(ROUND);
        reached = checkpoints.reached()?;
        if reached.iter().all(|count| *count == priorities.len()) {
            break;
        }
    }
    let passages = senders.into_iter().zip(reached).map(|(sender, count)| {
        let outcome = match priorities[..count] {
            [] => Outcome::NotRouted,
            _ if count == priorities.len() => Outcome::Passed,
            [.., last] => {
                let next =
                    |chain: &&Chain| chain.priority == last && chain.sees(sender.to.is_ipv6());
                Outcome::Dropped(chains.iter().filter(next).cloned().collect())
            }
        };
        Passage { outcome, ..sender.passage }
    });
    Ok(passages.collect())
}

/// Returns whether packets to this address and port are those of [`forwarding`].
pub fn is_destination(address: IpAddr, port: u16) -> bool {
    port == PORT && OUTSIDE.contains(&address)
}

/// Opens a socket in one container of each network, for each family that the host has a route for.
fn senders(dataplane: &Dataplane) -> Result<Vec<Sender>, KernelError> {
    let home = NetnsHandle::current()?;
    let routed: Vec<IpAddr> = OUTSIDE.into_iter().filter(|to| connect(*to).is_some()).collect();
    let mut senders = BTreeMap::new();
    for sandbox in dataplane.sandboxes.values() {
        // A container may end at any time.
        let Ok(netns) = NetnsHandle::open(&sandbox.netns, &home) else { continue };
        for &to in &routed {
            let Some((socket, source)) = netns.enter(&home, || connect(to))? else { continue };
            // The rules of a task would drop the packet before any other firewall.
            if let Some((key, passage)) = way_out(dataplane, sandbox, source)
                && !dataplane.restricted.contains_key(&source)
            {
                senders.entry((key, to)).or_insert(Sender { socket, to, passage });
            }
        }
        if senders.len() >= SENDERS_MAX {
            break;
        }
    }
    Ok(senders.into_values().collect())
}

/// Returns a socket with a route to `to`, and its address. Nothing is sent.
fn connect(to: IpAddr) -> Option<(UdpSocket, IpAddr)> {
    let any: IpAddr = match to {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).ok()?;
    socket.connect(SocketAddr::new(to, PORT)).ok()?;
    socket.set_nonblocking(true).ok()?;
    let source = socket.local_addr().ok()?.ip();
    Some((socket, source))
}

/// Returns the network of an address, if the host is its gateway to the outside.
fn way_out(
    dataplane: &Dataplane,
    sandbox: &Sandbox,
    source: IpAddr,
) -> Option<(NetworkKey, Passage)> {
    let mut ports = sandbox.attachments.iter();
    let (key, _) = ports.find(|(_, port)| port.addresses.iter().any(|it| it.addr() == source))?;
    let network = dataplane.networks.get(key).filter(|network| !network.internal)?;
    let (bridge, is_own_bridge) = match &network.kind {
        Kind::Overlay(_) => (names::bridge(*key), true),
        Kind::Bridge(bridge) => (bridge.device.clone(), bridge.owned),
        Kind::Ovs(ovs) => (ovs.bridge.clone(), ovs.owned),
        Kind::Macvlan(_) | Kind::Ipvlan(_) => return None,
    };
    let gateway = network.subnets.iter().find(|subnet| subnet.cidr.contains(&source))?.gateway;
    let is_gateway = is_own_bridge || UdpSocket::bind(SocketAddr::new(gateway, 0)).is_ok();
    let passage = Passage { bridge, is_own_bridge, source, outcome: Outcome::NotRouted };
    is_gateway.then_some((*key, passage))
}
