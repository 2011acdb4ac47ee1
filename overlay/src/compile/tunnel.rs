//! Encrypted networks: their connection to the other nodes, and the tunnel that they share.
//!
//! An encrypted network has no device that could send in the clear. With the kernel's WireGuard its
//! VXLAN device sends in a namespace whose only exit is the tunnel; with the userspace engine its
//! TAP device is read by that engine only.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ipnet::{IpNet, Ipv4Net};
use weft_wireguard::paths::{self, Paths};
use weft_wireguard::{Config, Identity, Member};

use super::{Facts, by_family, element, put_all};
use crate::dataplane::{Dataplane, Network, NetworkKey, Overlay, Tunnel, WireguardBackend};
use crate::kernel::state::{
    Fdb, Field, Integrity, Link, LinkKind, Object, Objects, Peer, Route, Secret, Set, Table, put,
    setting,
};
use crate::mtu;
use crate::names::{self, Mac, TUNNEL_ID, VXLAN_PORT};

/// The remote members of each encrypted network, by VNI.
type Networks<'a> = BTreeMap<u32, &'a BTreeMap<Mac, Member>>;

/// Kernel parameters of the tunnel's namespace: no forwarding and no IPv6. Packets of a peer may
/// arrive on the device of either of our keys, whichever the return path uses (`rp_filter`).
const PARAMETERS: &[(&str, &str)] = &[
    ("net/ipv4/ip_forward", "0"),
    ("net/ipv6/conf/all/disable_ipv6", "1"),
    ("net/ipv4/conf/all/rp_filter", "0"),
];

/// Returns the kind of the device that connects the bridge of an encrypted network to the tunnel.
pub(super) fn port(vni: u32, tunnel: &Tunnel) -> LinkKind {
    match tunnel.engine {
        WireguardBackend::Kernel => LinkKind::Tunnelled { vni, port: VXLAN_PORT },
        WireguardBackend::Userspace => LinkKind::Tap,
    }
}

/// Returns the FDB entries of that device. Interfaces on nodes that are not known yet get none.
pub(super) fn rows(device: &str, members: &BTreeMap<Mac, Member>, tunnel: &Tunnel) -> Vec<Object> {
    if tunnel.engine == WireguardBackend::Userspace {
        return vec![];
    }
    let link = || device.to_owned();
    let known = members.iter().filter_map(|(mac, member)| {
        let current = tunnel.nodes.get(&member.node)?.identities.first()?;
        Some((*mac, IpAddr::V4(current.address)))
    });
    let known: Vec<(Mac, IpAddr)> = known.collect();
    let nodes: BTreeSet<IpAddr> = known.iter().map(|(_, dst)| *dst).collect();
    let rows = known.into_iter().map(|(mac, dst)| Fdb::Tunnel { link: link(), mac, dst });
    let copies = nodes.into_iter().map(|dst| Fdb::Copy { link: link(), dst });
    rows.chain(copies).map(Object::Fdb).collect()
}

/// Adds the host's part of the tunnel that all encrypted networks share, and returns the objects in
/// its namespace.
pub(super) fn compile(host: &mut Objects, dataplane: &Dataplane, facts: Facts) -> Option<Objects> {
    let paths = dataplane.paths.as_ref();
    // A node without WireGuard in user space needs the engine for its paths alone.
    put_all(
        host,
        paths.map(|it| Object::Wire(Config { paths: Some(it.clone()), ..Config::default() })),
    );
    let tunnel = dataplane.tunnel.as_ref()?;
    let networks: Networks<'_> = encrypted(dataplane).collect();
    if networks.is_empty() {
        return None;
    }
    match tunnel.engine {
        WireguardBackend::Userspace => {
            put(host, Object::Wire(config(tunnel, paths, &networks)));
            None
        }
        WireguardBackend::Kernel => {
            put(host, Object::Namespace);
            let vtep = dataplane.underlay.as_ref().map(|underlay| underlay.vtep);
            Some(namespace(tunnel, paths, &networks, mtu::tunnel(facts.underlay_mtu, vtep)))
        }
    }
}

/// The encrypted networks of a node.
pub(super) fn encrypted(
    dataplane: &Dataplane,
) -> impl Iterator<Item = (u32, &BTreeMap<Mac, Member>)> {
    dataplane.networks.iter().filter_map(|(key, network)| match key {
        NetworkKey::Vni(vni) => Some((*vni, members(network)?)),
        NetworkKey::Local(_) => None,
    })
}

/// The interfaces of an encrypted network on other nodes.
pub(super) fn members(network: &Network) -> Option<&BTreeMap<Mac, Member>> {
    match network.kind.overlay()? {
        Overlay::Encrypted(members) => Some(members),
        Overlay::Plain(_) => None,
    }
}

fn config(tunnel: &Tunnel, paths: Option<&Paths>, networks: &Networks<'_>) -> Config {
    let network = |(vni, members): (&u32, &&BTreeMap<Mac, Member>)| {
        let members = members.iter().map(|(mac, member)| (mac.0, member.clone())).collect();
        (*vni, weft_wireguard::Network { device: names::vxlan(*vni), members })
    };
    Config {
        identities: tunnel.identities.clone(),
        nodes: tunnel.nodes.clone(),
        networks: networks.iter().map(network).collect(),
        paths: paths.cloned(),
    }
}

fn namespace(tunnel: &Tunnel, paths: Option<&Paths>, networks: &Networks<'_>, mtu: u32) -> Objects {
    let mut inside = Objects::new();
    put(
        &mut inside,
        Object::Link("lo".to_owned(), Link::new(LinkKind::Loopback, String::new(), 0)),
    );
    put(&mut inside, Object::Table(Table::Tunnel, Integrity::Intact));
    for (path, value) in PARAMETERS {
        put(&mut inside, setting(*path, value));
    }
    for identity in &tunnel.identities {
        device(&mut inside, identity, tunnel, paths, mtu);
    }
    let source = tunnel.identities.first();
    for address in tunnel.nodes.values().flat_map(|node| &node.identities).map(|key| key.address) {
        put(&mut inside, element(Set::Receivers, vec![Field::V4(address)]));
        put_all(&mut inside, source.map(|source| route(address, source)));
    }
    senders(&mut inside, tunnel, networks);
    inside
}

/// Adds the WireGuard device of one of our keys. All keys of all nodes are its peers, because each
/// node chooses by itself which pair of keys it uses.
fn device(
    inside: &mut Objects,
    identity: &Identity,
    tunnel: &Tunnel,
    paths: Option<&Paths>,
    mtu: u32,
) {
    let name = names::wireguard(identity.address);
    let alias = names::alias(TUNNEL_ID);
    put(inside, Object::Link(name.clone(), Link::new(LinkKind::WireGuard, alias, mtu)));
    put(inside, setting(format!("net/ipv4/conf/{name}/rp_filter"), "0"));
    put(inside, Object::Address(name.clone(), single_address(identity.address)));
    if let Some(port) = identity.ports.first() {
        let (link, key) = (name.clone(), identity.private_key);
        put(inside, Object::Secret(Secret { link, key, port: *port }));
    }
    for (number, node) in &tunnel.nodes {
        let paths = paths.filter(|it| it.peers.get(number).is_some_and(|it| it.usage.is_detour()));
        for key in &node.identities {
            let direct = key.ports.first().map(|port| SocketAddr::new(node.endpoint, *port));
            let endpoint = paths.map(|it| (paths::detour(key.address), it.port).into()).or(direct);
            let peer = Peer {
                link: name.clone(),
                key: key.public_key,
                allowed: vec![single_address(key.address)],
                endpoint,
                keepalive: node.keepalive.unwrap_or(0),
            };
            put_all(inside, endpoint.map(|_| Object::Peer(peer)));
        }
    }
}

/// Returns the route to an address of a node: through the device of our current key, and from its
/// address.
fn route(to: Ipv4Addr, source: &Identity) -> Object {
    Object::Route(Route {
        table: names::MAIN_TABLE,
        net: single_address(to),
        via: None,
        link: names::wireguard(source.address),
        source: Some(source.address.into()),
    })
}

/// Returns the elements that bind each remote MAC to its addresses and node, with any of the node's keys. Frames
/// from unknown interfaces are counted separately from frames of networks that are not shared.
fn senders(inside: &mut Objects, tunnel: &Tunnel, networks: &Networks<'_>) {
    for (vni, members) in networks {
        for (mac, member) in *members {
            for &address in &member.addresses {
                let (vni, mac) = (Field::Vni(*vni), Field::Mac(*mac));
                put(
                    inside,
                    match address {
                        Member::ANY_SOURCE => element(Set::Forwarders, vec![vni, mac]),
                        _ => element(
                            by_family(address, Set::Owners4, Set::Owners6),
                            vec![vni, mac, address.into()],
                        ),
                    },
                );
            }
            let keys = tunnel.nodes.get(&member.node).map(|node| node.identities.iter());
            for key in keys.into_iter().flatten() {
                let fields = vec![Field::V4(key.address), Field::Vni(*vni)];
                put(inside, element(Set::Sharers, fields.clone()));
                let fields = fields.into_iter().chain([Field::Mac(*mac)]).collect();
                put(inside, element(Set::Senders, fields));
            }
        }
    }
}

/// Returns the network that consists of this address only.
fn single_address(address: Ipv4Addr) -> IpNet {
    Ipv4Net::from(address).into()
}
