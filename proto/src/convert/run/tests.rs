//! Tests of the conversion of containers.

use super::*;
use proptest::prelude::*;
use weft_model::spec::ContainerSpec;

/// Test lookup: a name is the first two digits of the ID, and all networks are node-local.
struct Digits;

impl Resolve for Digits {
    type Error = Invalid;

    fn network(&self, text: &str) -> Result<(NetworkId, Scope), Invalid> {
        let id = text.repeat(32).parse();
        id.map(|id| (id, Scope::Local)).map_err(|_| Invalid::new(Field::Network, text, "none"))
    }

    fn container(&self, text: &str) -> Result<ContainerId, Invalid> {
        text.repeat(32).parse().map_err(|_| Invalid::new(Field::ContainerName, text, "none"))
    }
}

impl Names for Digits {
    fn network(&self, id: NetworkId) -> String {
        id.to_string()[..2].to_owned()
    }

    fn container(&self, id: ContainerId) -> String {
        id.to_string()[..2].to_owned()
    }
}

fn any_protocol() -> impl Strategy<Value = Protocol> {
    prop_oneof![Just(Protocol::Tcp), Just(Protocol::Udp), Just(Protocol::Sctp)]
}

fn any_endpoint() -> impl Strategy<Value = EndpointSpec> {
    let address = any::<[u8; 16]>().prop_map(IpAddr::from);
    let link = (any::<u8>(), "[a-z]{1,8}").prop_map(|(target, alias)| {
        let target = ContainerId::from_bytes([target; 32]);
        Link { target, name: target.to_string()[..2].to_owned(), alias }
    });
    (
        any::<u8>(),
        prop::collection::vec("[a-z]{1,8}", 0..3),
        prop::collection::vec(address, 0..3),
        prop::option::of(any::<[u8; 6]>()),
        prop::collection::vec(link, 0..3),
    )
        .prop_map(|(network, aliases, addresses, mac, links)| EndpointSpec {
            aliases,
            addresses,
            mac,
            links,
            ..EndpointSpec::local(NetworkId::from_bytes([network; 32]))
        })
}

fn any_mode() -> impl Strategy<Value = (NetworkMode, Vec<EndpointSpec>)> {
    let endpoints = prop::collection::vec(any_endpoint(), 1..4);
    let joined = any::<u8>().prop_map(|id| ContainerId::from_bytes([id; 32]));
    prop_oneof![
        endpoints.prop_map(|endpoints| (NetworkMode::Networks, endpoints)),
        Just((NetworkMode::Host, Vec::new())),
        Just((NetworkMode::None, Vec::new())),
        joined.prop_map(|id| (NetworkMode::Container(id), Vec::new())),
    ]
}

fn any_publish() -> impl Strategy<Value = PublishSpec> {
    let address = any::<[u8; 4]>().prop_map(IpAddr::from);
    let range = (1..=u16::MAX, 1..=u16::MAX).prop_map(|(a, b)| (a.min(b), a.max(b)));
    (prop::option::of(address), prop::option::of(range), 1..=u16::MAX, any_protocol()).prop_map(
        |(host_ip, host_ports, port, protocol)| PublishSpec { host_ip, host_ports, port, protocol },
    )
}

fn any_restart() -> impl Strategy<Value = Restart> {
    prop_oneof![
        Just(Restart::No),
        Just(Restart::Always),
        Just(Restart::UnlessStopped),
        any::<u32>().prop_map(|max| Restart::OnFailure { max }),
    ]
}

proptest! {
    #[test]
    fn spec_is_preserved(
        (network, endpoints) in any_mode(),
        publish in prop::collection::vec(any_publish(), 0..4),
        expose in prop::collection::vec((1..=u16::MAX, any_protocol()), 0..4),
        restart in any_restart(),
        [publish_all, auto_remove] in any::<[bool; 2]>(),
    ) {
        let (name, container) = ("web".to_owned(), ContainerSpec::new("app", &[]));
        let given = RunSpec {
            name, container, network, endpoints, publish, publish_all, expose, restart,
            auto_remove, volumes_from: vec!["data:ro".into()], long_mounts: vec!["/a".into()],
        };
        prop_assert_eq!(spec_of(&spec(&given, &Digits), &Digits), Ok(given));
    }
}

fn port(host: (u32, u32), container: (u32, u32)) -> v1::PortSpec {
    v1::PortSpec {
        host_port: host.0,
        host_port_end: host.1,
        container_port: container.0,
        container_port_end: container.1,
        ..Default::default()
    }
}

#[test]
fn ranges_are_paired() {
    let entries = |host, container| {
        let found = publish_of(&port(host, container));
        found.map(|all| all.into_iter().map(|p| (p.host_ports, p.port)).collect::<Vec<_>>())
    };
    assert_eq!(entries((0, 0), (80, 0)), Ok(vec![(None, 80)]));
    assert_eq!(entries((0, 0), (80, 81)), Ok(vec![(None, 80), (None, 81)]));
    assert_eq!(entries((8080, 0), (80, 80)), Ok(vec![(Some((8080, 8080)), 80)]));
    assert_eq!(entries((8000, 8010), (80, 0)), Ok(vec![(Some((8000, 8010)), 80)]));
    let pairs = vec![(Some((8000, 8000)), 80), (Some((8001, 8001)), 81)];
    assert_eq!(entries((8000, 8001), (80, 81)), Ok(pairs));
    for (host, container) in [
        ((8000, 8002), (80, 81)),
        ((8000, 0), (80, 81)),
        ((0, 0), (0, 0)),
        ((65_536, 0), (80, 0)),
        ((0, 5), (80, 0)),
        ((8001, 8000), (80, 0)),
        ((0, 0), (81, 80)),
    ] {
        assert!(entries(host, container).is_err(), "{host:?}:{container:?}");
    }
}

#[test]
fn default_network_is_the_bridge_and_links_apply_to_all_networks() {
    let names = |text: &str| match text {
        "bridge" => "bb".to_owned(),
        other => other.to_owned(),
    };
    struct WithBridge<F>(F);
    impl<F: Fn(&str) -> String> Resolve for WithBridge<F> {
        type Error = Invalid;
        fn network(&self, text: &str) -> Result<(NetworkId, Scope), Invalid> {
            Resolve::network(&Digits, &(self.0)(text))
        }
        fn container(&self, text: &str) -> Result<ContainerId, Invalid> {
            Resolve::container(&Digits, text)
        }
    }
    let wire = v1::RunSpec { links: vec!["aa:db".into(), "ab".into()], ..Default::default() };
    let spec = spec_of(&wire, &WithBridge(names)).unwrap();
    assert_eq!(spec.endpoints[0].network, NetworkId::from_bytes([0xbb; 32]));
    let aliases: Vec<_> = spec.endpoints[0].links.iter().map(|link| &link.alias[..]).collect();
    assert_eq!(aliases, ["db", "ab"]);
}

#[test]
fn parse_error_names_the_field() {
    let endpoint = |spoil: fn(&mut v1::EndpointSpec)| {
        let mut endpoint = v1::EndpointSpec { network: "aa".into(), ..Default::default() };
        spoil(&mut endpoint);
        vec![endpoint]
    };
    let cases: [(Field, v1::RunSpec); 12] = [
        (Field::Network, v1::RunSpec { network_mode: "bridge".into(), ..Default::default() }),
        (Field::Network, v1::RunSpec { network_mode: "container:".into(), ..Default::default() }),
        (
            Field::Network,
            v1::RunSpec {
                network_mode: "host".into(),
                networks: endpoint(|_| {}),
                ..Default::default()
            },
        ),
        (
            Field::Link,
            v1::RunSpec {
                network_mode: "none".into(),
                links: vec!["aa".into()],
                ..Default::default()
            },
        ),
        (
            Field::Ip,
            v1::RunSpec {
                networks: endpoint(|e| e.addresses = vec!["x".into()]),
                ..Default::default()
            },
        ),
        (
            Field::MacAddress,
            v1::RunSpec {
                networks: endpoint(|e| e.mac_address = "02:42:0a:00:00".into()),
                ..Default::default()
            },
        ),
        (
            Field::MacAddress,
            v1::RunSpec {
                networks: endpoint(|e| e.mac_address = "02:42:0a:00:00:+2".into()),
                ..Default::default()
            },
        ),
        (
            Field::Link,
            v1::RunSpec {
                networks: endpoint(|e| e.links = vec!["aa:".into()]),
                ..Default::default()
            },
        ),
        (Field::Expose, v1::RunSpec { expose: vec!["0/tcp".into()], ..Default::default() }),
        (Field::Expose, v1::RunSpec { expose: vec!["80/icmp".into()], ..Default::default() }),
        (Field::Restart, v1::RunSpec { restart: "on-failure:-1".into(), ..Default::default() }),
        (Field::Publish, v1::RunSpec { publish: vec![port((0, 0), (0, 0))], ..Default::default() }),
    ];
    for (field, mut wire) in cases {
        if wire.network_mode.is_empty() && wire.networks.is_empty() {
            wire.networks = endpoint(|_| {});
        }
        assert_eq!(spec_of(&wire, &Digits).unwrap_err().field, field, "{wire:?}");
    }
}
