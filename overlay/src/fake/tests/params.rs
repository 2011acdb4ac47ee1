//! Random dataplanes.

use super::*;

/// Parameters of a random dataplane; small numbers, so that two of them differ in few things.
#[derive(Clone, Debug)]
pub(super) struct Params {
    pub(super) underlay: Option<u8>,
    pub(super) networks: [bool; 3],
    pub(super) sandboxes: [[bool; 3]; 3],
    pub(super) remotes: u8,
    pub(super) backends: u8,
    pub(super) mtu: Option<u32>,
    pub(super) moved: bool,
    pub(super) swapped: bool,
    pub(super) secret: Secret,
}

/// Parameters of its encryption.
#[derive(Clone, Debug)]
pub(super) struct Secret {
    /// Whether the first network is encrypted.
    pub(super) encrypted: bool,
    pub(super) engine: Option<WireguardBackend>,
    /// Progress of a rotation of all keys: the old one, both, both in the other order, the new one.
    pub(super) rotation: u8,
}

fn secret() -> impl Strategy<Value = Secret> {
    let engine = prop_oneof![Just(WireguardBackend::Kernel), Just(WireguardBackend::Userspace)];
    let engine = prop::option::weighted(0.9, engine);
    (any::<bool>(), engine, 0u8..4).prop_map(|(encrypted, engine, rotation)| Secret {
        encrypted,
        engine,
        rotation,
    })
}

pub(super) fn params() -> impl Strategy<Value = Params> {
    let underlay = prop::option::weighted(0.9, 1u8..3);
    let sandboxes = any::<[[bool; 3]; 3]>();
    (
        underlay,
        any::<[bool; 3]>(),
        sandboxes,
        0u8..4,
        0u8..4,
        prop::option::of(1300u32..1500),
        (any::<bool>(), any::<bool>()),
        secret(),
    )
        .prop_map(|(underlay, networks, sandboxes, remotes, backends, mtu, flags, secret)| {
            let (moved, swapped) = flags;
            Params { underlay, networks, sandboxes, remotes, backends, mtu, moved, swapped, secret }
        })
}

/// The tunnel of node 1, and two other nodes.
fn tunnel(params: &Params) -> Option<Tunnel> {
    let phase = |numbers: [u8; 2]| match params.secret.rotation {
        0 => vec![numbers[0]],
        1 => numbers.to_vec(),
        2 => vec![numbers[1], numbers[0]],
        _ => vec![numbers[1]],
    };
    let address = |number: u8| Ipv4Addr::new(100, 64, 0, number);
    let identity = |number| Identity {
        private_key: Key([number; 32]),
        address: address(number),
        ports: vec![51820 + u16::from(number & 1)],
    };
    let node = |number: u8| {
        let key = |number: u8| PeerIdentity {
            public_key: Key([number; 32]),
            address: address(number),
            ports: vec![51820 + u16::from(number & 1)],
        };
        let identities = phase([2 * number, 2 * number + 1]).into_iter().map(key).collect();
        let endpoint = ip(format!("192.0.2.{}", if params.moved { number } else { number + 10 }));
        (u64::from(number), Node { endpoint, identities, keepalive: params.swapped.then_some(25) })
    };
    Some(Tunnel {
        engine: params.secret.engine?,
        identities: phase([2, 3]).into_iter().map(identity).collect(),
        nodes: [node(2), node(3)].into(),
    })
}

pub(super) fn ip(text: String) -> IpAddr {
    text.parse().unwrap()
}

pub(super) fn subnet(cidr: &str, gateway: &str) -> Subnet {
    Subnet { cidr: cidr.parse().unwrap(), gateway: gateway.parse().unwrap() }
}

pub(super) fn port(ifname: &str, addresses: Vec<IpNet>) -> Port {
    let mac = mac_for(addresses.iter().map(IpNet::addr));
    Port { ifname: ifname.into(), mac, addresses, default_gateway: true, rank: 0 }
}

/// Network 0 is dual-stack, 1 is IPv6 only and internal, 2 is IPv4 only.
fn subnets(number: usize) -> Vec<Subnet> {
    let v4 = subnet(&format!("10.{number}.0.0/24"), &format!("10.{number}.0.1"));
    let v6 = subnet(&format!("fd0{number}::/64"), &format!("fd0{number}::1"));
    match number {
        0 => vec![v4, v6],
        1 => vec![v6],
        _ => vec![v4],
    }
}

fn addresses(number: usize, host: usize) -> Vec<IpAddr> {
    subnets(number)
        .iter()
        .map(|subnet| match subnet.gateway {
            IpAddr::V4(_) => ip(format!("10.{number}.0.{host}")),
            IpAddr::V6(_) => ip(format!("fd0{number}::{host}")),
        })
        .collect()
}

pub(super) fn dataplane(params: &Params) -> Dataplane {
    let vtep = |n: u8| ip(format!("192.0.2.{n}"));
    let members: BTreeSet<IpAddr> = (1..=4).map(vtep).collect();
    let underlay = params.underlay.map(|n| Underlay {
        hosts: Default::default(),
        vtep: vtep(n),
        port: 4789,
        members,
    });
    let mut networks = BTreeMap::new();
    for number in (0..3).filter(|number| params.networks[*number]) {
        let remotes = (0..params.remotes).map(|n| {
            let addresses = addresses(number, 100 + usize::from(n));
            let mac = mac_for(addresses.iter().copied());
            Remote { addresses, mac, vtep: vtep(if params.moved { 3 } else { 4 }) }
        });
        let overlay = Overlay::Plain(Plain {
            remotes: remotes.collect(),
            peers: (3..3 + params.remotes.min(2)).map(vtep).collect(),
        });
        let members = (0..params.remotes).map(|n| {
            let addresses = addresses(number, 100 + usize::from(n));
            let node = if params.moved { 2 } else { 3 };
            (mac_for(addresses.iter().copied()), Member { node, addresses })
        });
        let overlay = match number == 0 && params.secret.encrypted {
            true => Overlay::Encrypted(members.collect()),
            false => overlay,
        };
        let network = Network {
            id: format!("n{number}"),
            subnets: subnets(number),
            internal: number == 1,
            mtu: params.mtu,
            kind: if number == LOCAL { local(params) } else { Kind::Overlay(overlay) },
        };
        networks.insert(network_key(number), network);
    }
    let sandboxes = (0..3).map(|s| (format!("s{s}"), sandbox(params, s))).collect();
    networks.insert(NetworkKey::Local([3; 6]), on_a_parent(params));
    let point_to_point =
        (0..params.remotes).map(|n| (format!("c{n}"), wire(params, usize::from(n))));
    let point_to_point = point_to_point.collect();
    let host = HostPolicy { respects_firewall: params.moved, ..HostPolicy::default() };
    Dataplane {
        underlay,
        tunnel: tunnel(params),
        networks,
        sandboxes,
        publish: publish(params),
        point_to_point,
        host,
        ..Dataplane::default()
    }
}

/// A network on a host device: on none, on an existing one, on a missing one with a tag.
fn on_a_parent(params: &Params) -> Network {
    let parent = match params.remotes % 3 {
        0 => None,
        1 => Some("docker0".to_owned()),
        _ => Some("docker0.10".to_owned()),
    };
    lan(if params.swapped {
        Kind::Ipvlan(Ipvlan { parent, mode: IpvlanMode::L3 })
    } else {
        Kind::Macvlan(Macvlan { parent, mode: MacvlanMode::Bridge })
    })
}

pub(super) fn lan(kind: Kind) -> Network {
    let subnets = vec![subnet("10.3.0.0/24", "10.3.0.1")];
    Network { id: "n3".into(), subnets, internal: false, mtu: None, kind }
}

/// A point-to-point link from one sandbox to the next.
fn wire(params: &Params, number: usize) -> PointToPointLink {
    let end = |sandbox: usize, last: usize| PointToPointEnd {
        sandbox: format!("s{}", sandbox % 3),
        ifname: format!("p{number}"),
        addresses: vec![format!("10.9.{number}.{last}/30").parse().unwrap()],
    };
    let first = usize::from(params.moved);
    PointToPointLink { ends: [end(number + first, 1), end(number + first + 1, 2)] }
}

/// Ports that lead to the sandboxes on the host's bridge, one for each backend.
fn publish(params: &Params) -> BTreeSet<Publish> {
    let one = |n: u8| Publish {
        protocol: if params.swapped { Protocol::Udp } else { Protocol::Tcp },
        host: ip(if n == 0 { "0.0.0.0".into() } else { format!("192.0.2.{n}") }),
        host_port: 8080,
        network: network_key(LOCAL),
        target: ip(format!("10.2.0.{}", 10 + n)),
        port: 80,
    };
    (0..params.backends).map(one).collect()
}

/// The network that is a bridge on this host.
const LOCAL: usize = 2;

fn network_key(number: usize) -> NetworkKey {
    match number {
        LOCAL => NetworkKey::Local([2; 6]),
        _ => NetworkKey::Vni(65536 + number as u32),
    }
}

/// Belongs to someone else half of the time.
fn local(params: &Params) -> Kind {
    let opening = |n: u8| Opening {
        from: ip(format!("10.2.0.{}", 10 + n)),
        to: ip("10.2.0.11".into()),
        protocol: Protocol::Tcp,
        port: 80,
    };
    Kind::Bridge(Bridge {
        device: if params.moved { "docker0".into() } else { "weft0".into() },
        owned: !params.moved,
        icc: params.swapped,
        masquerade: params.backends > 1,
        openings: (0..params.backends).map(opening).collect(),
    })
}

fn sandbox(params: &Params, number: usize) -> Sandbox {
    let mut attachments = BTreeMap::new();
    for net in (0..3).filter(|net| params.sandboxes[number][*net]) {
        let own = addresses(net, 10 + number);
        let widen = |address: &IpAddr| {
            ipnet::IpNet::new(*address, if address.is_ipv4() { 24 } else { 64 }).unwrap()
        };
        let ifname = format!("eth{}", if params.swapped { 2 - net } else { net });
        attachments.insert(network_key(net), port(&ifname, own.iter().map(widen).collect()));
    }
    if params.sandboxes[number][0] {
        let own: IpNet = format!("10.3.0.{}/24", 10 + number).parse().unwrap();
        let port = Port { default_gateway: params.moved, rank: 7, ..port("lan0", vec![own]) };
        attachments.insert(NetworkKey::Local([3; 6]), port);
    }
    let backends = (0..params.backends).map(|n| ip(format!("10.0.0.{}", 50 + n))).collect();
    Sandbox {
        netns: NetnsRef(format!("/proc/{number}/ns/net").into()),
        attachments,
        vips: BTreeMap::from([(ip("10.0.0.200".into()), backends)]).into(),
        dns_port: params.backends.is_multiple_of(2).then_some(5353),
    }
}
