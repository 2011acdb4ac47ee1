//! One sandbox: its ports on the host's bridges, and the objects inside its namespace.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use super::{
    Facts, InnerEnd, TUNNEL_USERS, Wanted, address_in, device, element, entry, gso_max, ingress,
    network_mtu, parent, policy, tunnel, unrouted, vip,
};
use crate::dataplane::{Bridge, Dataplane, IpvlanMode, Kind, Network, NetworkKey, Port, Sandbox};
use crate::kernel::state::{
    Family, Fdb, Field, Integrity, Key, Link, LinkKind, Neighbour, Object, Objects, PortFlags,
    Route, Set, SwitchPort, Table, put, setting,
};
use crate::names::{self, DNS_PORT};

/// Port flags of a sandbox: it may send from its own MAC only, and receives no flooded frames.
const SANDBOX_PORT: PortFlags = PortFlags {
    learning: false,
    flood: false,
    neigh_suppress: false,
    isolated: false,
    hairpin: false,
    locked: Some(true),
};

/// Sets of the addresses that a port may advertise, one for each 32 bits of an address.
const TARGET: [Set; 4] = [Set::Target1, Set::Target2, Set::Target3, Set::Target4];

/// Context that the ports of all sandboxes depend on.
pub(super) struct PortContext<'a> {
    pub(super) dataplane: &'a Dataplane,
    pub(super) facts: Facts,
    /// Addresses that published ports are translated to.
    pub(super) published: BTreeSet<IpAddr>,
}

/// Adds the ports of a sandbox on the host's bridges.
pub(super) fn outside(
    host: &mut Objects,
    wanted: &mut Wanted,
    key: &str,
    sandbox: &Sandbox,
    context: &PortContext<'_>,
) {
    let PortContext { dataplane, facts, published } = context;
    for (on, port) in &sandbox.attachments {
        let Some(network) = dataplane.networks.get(on) else {
            // The network of a plugin, which may route it through the host.
            if !dataplane.networks.is_empty() {
                allow_forwarding(host, port);
            }
            continue;
        };
        let Some(bridge) = device::bridge(*on, network) else { continue };
        let mtu = network_mtu(dataplane, *on, *facts);
        let outer = names::veth(key, *on);
        for link in [&outer, &bridge].into_iter().cloned().chain(overlay_devices(*on, network)) {
            wanted.users.entry(link).or_default().insert(key.to_owned());
        }
        // If bridged frames pass through other firewalls (br_netfilter), they also pass through our
        // translation, and packets from a member to its own published port leave by the port on which
        // they arrived.
        let reflected = facts.foreign_forward
            && port.addresses.iter().any(|net| published.contains(&net.addr()));
        let flags = PortFlags { hairpin: reflected, ..port_flags(network, port) };
        let gso_max = gso_max(network, *facts);
        let veth = Link { gso_max, ..Link::new(LinkKind::Veth, names::alias(&network.id), mtu) };
        if device::switch(network).is_some() {
            put(host, Object::Link(outer.clone(), veth));
            put(host, switch_port(&outer, &bridge, key));
        } else {
            let link = Link { master: Some(bridge.clone()), port: Some(flags), ..veth };
            put(host, Object::Link(outer.clone(), link));
            bridge_port(host, &outer, &bridge, network, port);
            if dataplane.with_routers.contains(on) && dataplane.administered.contains(key) {
                put(host, element(Set::Routers, vec![Field::Name(outer.clone())]));
            }
            if let Some(service) = dataplane
                .ingress
                .replicas
                .get(&port.mac)
                .filter(|_| dataplane.ingress.networks.contains_key(on))
            {
                put(
                    host,
                    element(
                        Set::ReplicaPorts,
                        vec![Field::Name(outer.clone()), Field::Number(*service)],
                    ),
                );
            }
        }
        if device::borrowed(network).is_none() {
            neighbours(host, &bridge, port, unrouted::is_unrouted(*on, network, dataplane));
        } else {
            allow_forwarding(host, port);
        }
        policy::compile(host, dataplane, *on, &outer, port);
        let end = InnerEnd { sandbox: key.to_owned(), ifname: port.ifname.clone() };
        wanted.pairs.insert(outer, end);
    }
}

/// Lets the host forward for a member that is not behind one of our bridges.
fn allow_forwarding(host: &mut Objects, port: &Port) {
    for ip in port.addresses.iter().map(IpNet::addr) {
        put(host, address_in(ip, Set::Borrowers4, Set::Borrowers6));
    }
}

/// Returns the devices that carry an overlay network between the nodes.
fn overlay_devices(on: NetworkKey, network: &Network) -> Vec<String> {
    let NetworkKey::Vni(vni) = on else { return vec![] };
    let encrypted = tunnel::members(network).map(|_| TUNNEL_USERS.to_owned());
    let overlay = network.kind.overlay().map(|_| names::vxlan(vni));
    overlay.into_iter().chain(encrypted).collect()
}

/// Computes the objects inside a sandbox's namespace, except the elements of its VIPs.
pub(super) fn inside(key: &str, sandbox: &Sandbox, dataplane: &Dataplane, facts: Facts) -> Objects {
    let mut inside = basics(sandbox, facts);
    let mut routed = BTreeSet::new();
    for (on, network, port) in by_rank(sandbox, dataplane) {
        let mtu = network_mtu(dataplane, on, facts);
        let veth =
            device::bridge(on, network).map(|_| LinkKind::Inner { outer: names::veth(key, on) });
        let Some(kind) = veth.or_else(|| parent::member(on, network)) else { continue };
        let link = Link::new(kind, names::alias(&network.id), mtu);
        inner_end(&mut inside, Link { gso_max: gso_max(network, facts), ..link }, network, port);
        if network.kind.overlay().is_some() {
            // The path MTU between the nodes may shrink without notice. Over IPv4 routers fragment
            // packets; over IPv6 only the sender can (RFC 8200, section 5), and TCP detects by
            // itself that its packets are too large (RFC 4821).
            put(&mut inside, setting("net/ipv4/tcp_mtu_probing", "1"));
        }
        unrouted::gateway_neighbours(&mut inside, on, network, port, dataplane);
        default_routes(&mut inside, &mut routed, network, port);
        if let Some(ingress) = dataplane.ingress.networks.get(&on) {
            ingress::return_paths(&mut inside, network, ingress, port);
        }
        if port.addresses.iter().any(|net| net.addr().is_ipv6()) {
            put(&mut inside, setting("net/ipv6/conf/lo/disable_ipv6", "0"));
        }
    }
    let (exposed, others): (Vec<(_, &Network, _)>, _) = by_rank(sandbox, dataplane)
        .into_iter()
        .partition(|it| dataplane.ingress.networks.contains_key(&it.0));
    if let Some((_, _, port)) = exposed.first().and(others.iter().min_by_key(|it| it.1.internal)) {
        ingress::group_routes(&mut inside, port);
    }
    super::put_all(&mut inside, vip::draining(sandbox, dataplane).map(vip::draining_element));
    if let Some(on_demand) = dataplane.on_demand.get(key) {
        vip::on_demand(&mut inside, on_demand);
    }
    let is_balancing =
        |key: &Key| matches!(key, Key::Element(set, _) if set.table() == Table::Sandbox);
    if !sandbox.vips.is_empty() || inside.keys().any(is_balancing) {
        put(&mut inside, Object::Table(Table::Sandbox, Integrity::Intact));
    }
    inside
}

/// Returns the ports of a sandbox on known networks, in order of preference for the default route.
fn by_rank<'a>(
    sandbox: &'a Sandbox,
    dataplane: &'a Dataplane,
) -> Vec<(NetworkKey, &'a Network, &'a Port)> {
    let known = |(on, port): (&NetworkKey, &'a Port)| {
        dataplane.networks.get(on).map(|network| (*on, network, port))
    };
    let mut ports: Vec<_> = sandbox.attachments.iter().filter_map(known).collect();
    // An ingress network comes first: a UDP server takes the source address of its replies from the
    // default route, and it must be the one that the request was sent to.
    ports.sort_by_key(|(on, _, port)| {
        (!dataplane.ingress.networks.contains_key(on), port.rank, *on)
    });
    ports
}

/// Returns the objects that every sandbox has, whatever its networks.
fn basics(sandbox: &Sandbox, facts: Facts) -> Objects {
    let mut inside = Objects::new();
    let loopback = Link { up: true, ..Link::bare(LinkKind::Loopback) };
    put(&mut inside, Object::Link("lo".to_owned(), loopback));
    let bare = sandbox.attachments.is_empty() && sandbox.vips.is_empty();
    if bare && sandbox.dns_port.is_none() {
        return inside;
    }
    // As in Docker: any user may ping, and bind any port.
    let groups = format!("0 {}", facts.last_group.unwrap_or(i32::MAX));
    put(&mut inside, setting("net/ipv4/ping_group_range", &groups));
    put(&mut inside, setting("net/ipv4/ip_unprivileged_port_start", "0"));
    if let Some(port) = sandbox.dns_port {
        put(&mut inside, Object::Table(Table::Resolver, Integrity::Intact));
        let [standard, own] = [DNS_PORT, port].map(|port| vec![Field::Port(port)]);
        put(&mut inside, entry(Set::Asked, standard.clone(), own.clone()));
        put(&mut inside, entry(Set::Answered, own, standard));
    }
    inside
}

/// Adds the filters and the entry of a port on a Linux bridge.
fn bridge_port(host: &mut Objects, name: &str, bridge: &str, network: &Network, port: &Port) {
    let field = || Field::Name(name.to_owned());
    if isolated_bridge(network).is_some() {
        put(host, element(Set::Filtered, vec![field()]));
        put(host, element(Set::Closed, vec![field()]));
    }
    let (mac, learned) = (port.mac, false);
    put(host, Object::Fdb(Fdb::Behind { bridge: bridge.into(), port: name.into(), mac, learned }));
    put(host, element(Set::Ports, vec![field()]));
    put(host, element(Set::Macs, vec![field(), Field::Mac(port.mac)]));
    for net in &port.addresses {
        let address = Field::from(net.addr());
        if device::masquerades_members(network) {
            let set = if net.addr().is_ipv4() { Set::Masqueraded4 } else { Set::Masqueraded6 };
            put(host, element(set, vec![Field::Name(bridge.to_owned()), address.clone()]));
        }
        match net {
            IpNet::V4(_) => {
                let source = vec![field(), Field::Mac(port.mac), address.clone()];
                put(host, element(Set::Sources4, source));
                put(host, element(Set::Addresses4, vec![field(), address]));
            }
            IpNet::V6(net) => {
                put(host, element(Set::Addresses6, vec![field(), address]));
                let words = net.addr().octets();
                let (words, _) = words.as_chunks::<4>();
                for (set, word) in TARGET.into_iter().zip(words) {
                    put(host, element(set, vec![field(), Field::Word(*word)]));
                }
            }
        }
    }
}

/// Returns a port of an Open vSwitch bridge. The bridge learns MACs itself, and our tables do not
/// see the frames it forwards.
fn switch_port(name: &str, bridge: &str, key: &str) -> Object {
    let [name, bridge, sandbox] = [name, bridge, key].map(str::to_owned);
    Object::SwitchPort(SwitchPort { name, bridge, sandbox, works: true })
}

/// Adds the neighbour entries that a bridge cannot ask for. For IPv6 that takes a link-local address
/// (`ndisc_send_ns`), and our bridges have none. An `unrouted` one has no IPv4 address in its subnet.
fn neighbours(host: &mut Objects, bridge: &str, port: &Port, unrouted: bool) {
    for net in port.addresses.iter().filter(|net| unrouted || net.addr().is_ipv6()) {
        let (link, address, mac) = (bridge.to_owned(), net.addr(), port.mac);
        put(host, Object::Neighbour(Neighbour { link, address, mac }));
    }
}

/// Returns the bridge of a network without `icc`.
fn isolated_bridge(network: &Network) -> Option<&Bridge> {
    match &network.kind {
        Kind::Bridge(bridge) if !bridge.icc => Some(bridge),
        Kind::Bridge(_) | Kind::Overlay(_) | Kind::Macvlan(_) | Kind::Ipvlan(_) | Kind::Ovs(_) => {
            None
        }
    }
}

/// Returns the port flags of a member. If no connections between members are allowed at all, the
/// bridge itself isolates their ports, which survives a flush of all rules.
fn port_flags(network: &Network, port: &Port) -> PortFlags {
    let own = |address: IpAddr| port.addresses.iter().any(|net| net.addr() == address);
    let alone = |bridge: &Bridge| {
        !bridge.openings.iter().any(|opening| own(opening.from) || own(opening.to))
    };
    PortFlags { isolated: isolated_bridge(network).is_some_and(alone), ..SANDBOX_PORT }
}

fn inner_end(inside: &mut Objects, link: Link, network: &Network, port: &Port) {
    let mac = parent::has_own_mac(network).then_some(port.mac);
    put(inside, Object::Link(port.ifname.clone(), Link { mac, ..link }));
    for net in &port.addresses {
        put(inside, Object::Address(port.ifname.clone(), *net));
    }
    let has_v6 = port.addresses.iter().any(|net| net.addr().is_ipv6());
    let conf = |name: &str| format!("net/ipv6/conf/{}/{name}", port.ifname);
    put(inside, setting(conf("disable_ipv6"), if has_v6 { "0" } else { "1" }));
    // Routes are configured by us; a router advertisement must not add one.
    put(inside, setting(conf("accept_ra"), "0"));
}

/// Adds the default route of each family, through the first port that may carry it.
fn default_routes(
    inside: &mut Objects,
    routed: &mut BTreeSet<Family>,
    network: &Network,
    port: &Port,
) {
    if network.internal || !port.default_gateway {
        return;
    }
    for subnet in &network.subnets {
        let family = Family::of(subnet.gateway);
        let member = port.addresses.iter().any(|net| subnet.cidr.contains(&net.addr()));
        if member && routed.insert(family) {
            let any = IpNet::new_assert(subnet.gateway, 0).trunc();
            let link = port.ifname.clone();
            // In layer 3 modes there is no neighbour that could be a gateway.
            let flat =
                matches!(&network.kind, Kind::Ipvlan(ipvlan) if ipvlan.mode != IpvlanMode::L2);
            let via = (!flat).then_some(subnet.gateway);
            let route = Route { table: names::MAIN_TABLE, net: any, via, link, source: None };
            put(inside, Object::Route(route));
        }
    }
}
