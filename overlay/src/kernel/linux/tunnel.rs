//! Opens, observes and changes the tunnel's namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::time::SystemTime;

use weft_wireguard::{Key, Reason, Status};

use super::{LinuxKernel, Sockets};
use crate::dataplane::Tunnel;
use crate::kernel::netns::NetnsHandle;
use crate::kernel::nft::{family, ruleset, ruleset::Skeletons};
use crate::kernel::route::link::Losses;
use crate::kernel::socket::Socket;
use crate::kernel::state::{Object, Objects, Op, Table, Verb, is_detour};
use crate::kernel::wireguard::{self, Device, Family, SeenPeer};
use crate::kernel::{KernelError, route, sysctl};

#[derive(Debug)]
pub(super) struct TunnelNamespace {
    pub(super) netns: NetnsHandle,
    pub(super) sockets: Sockets,
    /// The kernel's ID for it, as seen from the host.
    pub(super) nsid: Option<i32>,
    generic: Socket,
    family: Option<Family>,
    devices: Vec<String>,
    /// Endpoint that we last set for each peer.
    endpoints: BTreeMap<(String, Key), SocketAddr>,
}

/// Opens the namespace that is mounted at `path`, unless it is open already. If none is mounted
/// there, the open one is closed.
pub(super) fn reopen(
    space: &mut Option<TunnelNamespace>,
    path: &Path,
    home: &NetnsHandle,
    host: &mut Sockets,
) -> Result<(), KernelError> {
    let Some(netns) = NetnsHandle::open_mounted(path).filter(|netns| !netns.is(home)) else {
        *space = None;
        return Ok(());
    };
    if space.as_ref().is_some_and(|space| space.netns.is(&netns)) {
        return Ok(());
    }
    *space = None;
    let open = || Ok((Sockets::open()?, Socket::open(libc::NETLINK_GENERIC)?));
    let (sockets, generic) = netns.enter(home, open)??;
    let nsid = route::namespace::id(&mut host.route, &netns)?;
    let (family, devices, endpoints) = (None, Vec::new(), BTreeMap::new());
    *space = Some(TunnelNamespace { netns, sockets, nsid, generic, family, devices, endpoints });
    Ok(())
}

impl TunnelNamespace {
    /// Returns all of our objects in it.
    pub(super) fn look(
        &mut self,
        parameters: &BTreeSet<String>,
        skeletons: &Skeletons,
        home: &NetnsHandle,
    ) -> Result<Objects, KernelError> {
        let links = route::observe_tunnel(&mut self.sockets.route)?;
        let mut objects = links.objects;
        self.sockets.indexes = links.indexes;
        self.devices = links.devices;
        self.sockets.tables(&[Table::Tunnel], &[], skeletons, &mut objects)?;
        if !parameters.is_empty() {
            self.netns.enter(home, || sysctl::observe(parameters, &mut objects))?;
        }
        let now = SystemTime::now();
        for name in self.devices.clone() {
            let mut device = self.device(&name)?;
            for peer in &mut device.peers {
                peer.endpoint = self.endpoint(&name, peer, now);
            }
            Object::observe_device(&name, &device, &mut objects);
        }
        Ok(objects)
    }

    /// Returns the endpoint that a peer is considered to have. A peer with a session may have
    /// moved, which the kernel learns from its packets; then the endpoint that we last set counts,
    /// if it is known.
    fn endpoint(&self, link: &str, peer: &SeenPeer, now: SystemTime) -> Option<SocketAddr> {
        let set = self.endpoints.get(&(link.to_owned(), peer.key)).copied();
        match peer.is_alive(now) && !is_detour(set) && !is_detour(peer.endpoint) {
            true => set,
            false => peer.endpoint,
        }
    }

    fn family(&mut self) -> Result<Family, KernelError> {
        match self.family {
            Some(family) => Ok(family),
            None => Ok(*self.family.insert(wireguard::family(&mut self.generic)?)),
        }
    }

    fn device(&mut self, name: &str) -> Result<Device, KernelError> {
        let (family, index) = (self.family()?, self.sockets.indexes.need(name)?);
        wireguard::read(&mut self.generic, family, index)
    }

    /// Executes one operation on a WireGuard device.
    pub(super) fn execute(&mut self, op: &Op) -> Result<(), KernelError> {
        let family = self.family()?;
        let (Some(link), Some(changes)) =
            (op.object.links().pop(), op.object.device_changes(&op.verb))
        else {
            return Err(KernelError::InvalidOperation { op: op.to_string() });
        };
        if let (Object::Peer(peer), Verb::Remove) = (&op.object, &op.verb) {
            self.endpoints.remove(&(peer.link.clone(), peer.key));
        }
        let message = wireguard::change(family, self.sockets.index(link)?, &changes);
        let answer = self.generic.answer("WireGuard", message)?;
        answer.map_err(|errno| KernelError::errno("WireGuard", errno))?;
        if let (Object::Peer(peer), Verb::Add | Verb::Change) = (&op.object, &op.verb)
            && let Some(endpoint) = peer.endpoint
        {
            self.endpoints.insert((peer.link.clone(), peer.key), endpoint);
        }
        Ok(())
    }
}

impl LinuxKernel {
    /// Returns the status of the encrypted link, from the engine that carries it. The kernel counts
    /// bytes for each peer, but dropped packets only for all of them together.
    pub fn tunnel_status(&mut self, tunnel: &Tunnel) -> Result<Status, KernelError> {
        match tunnel.engine {
            crate::dataplane::WireguardBackend::Userspace => self.wire.status(),
            crate::dataplane::WireguardBackend::Kernel => {
                let path = self.tunnel_file();
                reopen(&mut self.tunnel, &path, &self.home, &mut self.host)?;
                let space = self.tunnel.as_mut().ok_or(KernelError::NoTunnel)?;
                space.status(tunnel)
            }
        }
    }
}

impl TunnelNamespace {
    fn status(&mut self, tunnel: &Tunnel) -> Result<Status, KernelError> {
        let links = route::observe_tunnel(&mut self.sockets.route)?;
        self.sockets.indexes = links.indexes;
        let devices: Vec<Device> =
            links.devices.iter().map(|name| self.device(name)).collect::<Result<_, _>>()?;
        let peers = tunnel.nodes.iter().map(|(number, node)| {
            let keys: BTreeSet<Key> = node.identities.iter().map(|key| key.public_key).collect();
            let peers = devices.iter().flat_map(|device| &device.peers);
            let own: Vec<&SeenPeer> = peers.filter(|peer| keys.contains(&peer.key)).collect();
            (*number, wireguard::status(&own, SystemTime::now()))
        });
        let counted = ruleset::counters(&mut self.sockets.netfilter, family(Table::Tunnel))?;
        let drops = drops(&links.losses, &counted);
        Ok(Status { peers: peers.collect(), drops, ..Status::default() })
    }
}

/// Returns the dropped packets, by the reasons of the userspace engine. The devices count authentic
/// packets whose inner source the key may not use (received, wrong), packets without a peer
/// (unsendable), and packets for which there was no room. Our rules count packets that are not
/// VXLAN, or that their sender may not send.
fn drops(losses: &[Losses], counted: &BTreeMap<String, u64>) -> BTreeMap<Reason, u64> {
    let rule = |name: &str| counted.get(name).copied().unwrap_or(0);
    let lost = |which: fn(&Losses) -> u64| losses.iter().map(which).sum::<u64>();
    let all = [
        (Reason::ForeignInside, rule("foreign-inside") + lost(|losses| losses.wrong)),
        (Reason::ForeignNetwork, rule("foreign-network")),
        (Reason::SpoofedSource, rule("spoofed-source")),
        (Reason::NoDestination, lost(|losses| losses.unsendable)),
        (Reason::NoSession, lost(|losses| losses.not_sent)),
        (Reason::Device, lost(|losses| losses.not_taken)),
    ];
    all.into_iter().filter(|(_, count)| *count > 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_are_summed_by_reason() {
        let losses = Losses { wrong: 1, unsendable: 2, not_taken: 3, not_sent: 4 };
        let counted = [("foreign-inside".to_owned(), 10), ("spoofed-source".to_owned(), 20)];
        let expected = [
            (Reason::ForeignInside, 12),
            (Reason::SpoofedSource, 20),
            (Reason::NoDestination, 4),
            (Reason::NoSession, 8),
            (Reason::Device, 6),
        ];
        assert_eq!(drops(&[losses, losses], &counted.into()), expected.into());
        assert_eq!(drops(&[], &BTreeMap::new()), BTreeMap::new());
    }
}
