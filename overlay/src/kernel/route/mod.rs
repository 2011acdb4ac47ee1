//! Links over rtnetlink, and the observation of a namespace, which begins with its links.

use std::collections::BTreeSet;

use super::indexes::Indexes;
use super::socket::Socket;
use super::state::{Netns, Object, Objects, Observer};
use super::{HostLook, KernelError};
use crate::big_tcp::BigTcp;

pub(crate) mod child;
pub(crate) mod link;
pub(crate) mod namespace;
pub(crate) mod path_mtu;

/// Result of a look at the host's links.
pub(crate) struct HostLinks {
    pub(crate) objects: Objects,
    pub(crate) indexes: Indexes,
    pub(crate) underlay_mtu: Option<u32>,
    pub(crate) big_tcp: BigTcp,
    pub(crate) switched: BTreeSet<(String, u32, bool)>,
}

/// Reads all of our objects in the host that rtnetlink manages; `tunnel` is the ID of the tunnel's
/// namespace.
pub(crate) fn observe_host(
    socket: &mut Socket,
    look: &HostLook,
    tunnel: Option<i32>,
    path_mtu: &mut path_mtu::PathMtu,
) -> Result<HostLinks, KernelError> {
    let dump = link::dump(socket)?;
    let mut objects = Objects::new();
    let ours = link::host_objects(&dump, &look.links, tunnel, &mut objects);
    let indexes = link::indexes(&dump);
    let underlay_mtu = match look.vtep {
        Some(vtep) => path_mtu.mtu(socket, &dump, vtep, &look.members, look.thorough)?,
        None => None,
    };
    let cards = dump.iter().filter(|link| path_mtu.devices.contains(&link.index));
    let family = usize::from(look.vtep.is_some_and(|vtep| vtep.is_ipv6()));
    let vxlans = dump.iter().filter(|link| link.vxlan.is_some() && ours.name(link.index).is_some());
    let big_tcp = BigTcp {
        card: cards.map(|link| link.gso_max[family]).min().unwrap_or(0),
        vxlan: vxlans.map(|link| link.tso_max).min(),
    };
    let netns = &Netns::Host;
    Object::observe(&mut Observer { socket, netns, ours: &ours, objects: &mut objects })?;
    let switched = link::switched(&dump);
    Ok(HostLinks { objects, indexes, underlay_mtu, big_tcp, switched })
}

/// Result of a look at the tunnel's links.
pub(crate) struct TunnelLinks {
    pub(crate) objects: Objects,
    pub(crate) indexes: Indexes,
    /// The WireGuard devices.
    pub(crate) devices: Vec<String>,
    /// Packets that each of them has lost.
    pub(crate) losses: Vec<link::Losses>,
}

/// Reads all of our objects in the tunnel's namespace that rtnetlink manages.
pub(crate) fn observe_tunnel(socket: &mut Socket) -> Result<TunnelLinks, KernelError> {
    let dump = link::dump(socket)?;
    let mut objects = Objects::new();
    let (ours, devices) = link::tunnel_objects(&dump, &mut objects);
    let netns = &Netns::Tunnel;
    Object::observe(&mut Observer { socket, netns, ours: &ours, objects: &mut objects })?;
    let lossy = dump.iter().filter(|link| devices.contains(&link.name));
    let losses = lossy.map(|link| link.losses).collect();
    Ok(TunnelLinks { objects, indexes: link::indexes(&dump), devices, losses })
}

/// Reads all of our objects in a sandbox that rtnetlink manages; the interfaces in `wanted` are
/// ours even if unmarked.
pub(crate) fn observe_sandbox(
    socket: &mut Socket,
    netns: &Netns,
    wanted: &BTreeSet<String>,
    host: &Indexes,
) -> Result<(Objects, Indexes), KernelError> {
    let dump = link::dump(socket)?;
    let mut objects = Objects::new();
    let ours = link::sandbox_objects(&dump, wanted, host, &mut objects);
    Object::observe(&mut Observer { socket, netns, ours: &ours, objects: &mut objects })?;
    Ok((objects, link::indexes(&dump)))
}
