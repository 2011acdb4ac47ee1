//! WireGuard keys: reports of the nodes, phases of a rotation, and distribution to other nodes.

use std::collections::BTreeSet;

use proptest::prelude::*;
use weft_model::{
    AttachmentId, Command, NetworkId, NodeId, NodeKey, PublicKey, Rejected, Rotation, State,
    Tunnel, TunnelReport, WireguardBackend,
    assignments::{Item, Key},
    command::{Force, NewExternalAttachment},
    fixtures::description,
    object::ClusterSpec,
    spec::NetworkSpec,
};

use crate::support::{apply, cluster_of, node_id as id, subnet};

const NET: NetworkId = NetworkId::from_bytes([7; 32]);

/// A cluster of three nodes, to which commands are applied one by one.
struct World {
    state: State,
}

/// Returns a distinct key for each node, generation and attempt.
fn key(node: u8, generation: u64, made: u8) -> PublicKey {
    let mut bytes = [node; 32];
    (bytes[1], bytes[2]) = (u8::try_from(generation).unwrap(), made);
    PublicKey(bytes)
}

fn report(keys: impl IntoIterator<Item = (u64, PublicKey)>) -> TunnelReport {
    TunnelReport {
        engine: WireguardBackend::Userspace,
        reason: "the kernel has no WireGuard".into(),
        lanes: 2,
        keys: keys.into_iter().collect(),
    }
}

impl World {
    fn new() -> Self {
        Self { state: cluster_of([1, 2, 3].map(|number| (id(number), description(number)))) }
    }

    fn apply(&mut self, command: Command) -> Result<(), Rejected> {
        apply(&mut self.state, command)
    }

    fn done(&mut self, command: Command) {
        self.apply(command).unwrap();
    }

    fn say(&mut self, node: u8, keys: impl IntoIterator<Item = (u64, PublicKey)>) {
        self.done(Command::ReportTunnel { id: id(node), report: report(keys) });
    }

    fn tunnel(&self, node: u8) -> Tunnel {
        self.state.node(id(node)).unwrap().tunnel.clone().unwrap()
    }

    /// Continues a rotation from its current phase.
    fn rotate(&mut self, node: u8) {
        let Tunnel { current, rotation, .. } = self.tunnel(node);
        let (id, generation) = (id(node), current.generation);
        self.done(Command::RotateKey { id, generation, from: rotation });
    }

    fn network(&mut self, encrypted: &str) -> Result<(), Rejected> {
        let mut spec = NetworkSpec::overlay("net");
        spec.attachable = true;
        spec.options.insert("encrypted".into(), encrypted.into());
        self.create(NET, spec)
    }

    fn create(&mut self, id: NetworkId, spec: NetworkSpec) -> Result<(), Rejected> {
        let subnets = vec![subnet("10.0.0.0/24")];
        self.apply(Command::CreateNetwork { id, spec, vni: Some(65_536), subnets })
    }

    fn attach(&mut self, node: u8) -> AttachmentId {
        let attachment = AttachmentId::from_bytes([node; 32]);
        let external = NewExternalAttachment {
            id: attachment,
            network: NET,
            node: id(node),
            name: format!("a{node}"),
            aliases: Vec::new(),
            hostname: String::new(),
            service: None,
            addresses: self.state.choose_addresses(NET).unwrap(),
        };
        self.done(Command::AttachExternal { external });
        attachment
    }

    /// Returns the key generations that a node knows of others, and those that it must have itself.
    fn told(&self, node: u8) -> (Vec<(NodeId, Vec<u64>)>, Vec<u64>) {
        let items = self.state.assignments(id(node)).items;
        let peers = items.iter().filter_map(|(key, item)| match (key, item) {
            (Key::Peer(peer), Item::Peer(item)) => {
                Some((*peer, item.keys.iter().map(|key| key.generation).collect()))
            }
            _ => None,
        });
        let peers = peers.collect();
        let Some(Item::Node(own)) = items.get(&Key::Node) else { panic!("{items:?}") };
        (peers, own.tunnel.clone().map(|tunnel| tunnel.generations).unwrap_or_default())
    }
}

#[test]
fn rotation_uses_both_keys_in_between() {
    let mut world = World::new();
    world.network("true").unwrap();
    for node in 1..=2 {
        world.say(node, [(1, key(node, 1, 0))]);
        world.attach(node);
    }
    assert_eq!(world.told(2), (vec![(id(1), vec![1])], vec![1]));
    world.rotate(1);
    assert_eq!(world.told(1).1, [1, 2], "it has to create the next");
    assert_eq!(world.told(2).0, [(id(1), vec![1])], "which is not known yet");
    world.say(1, [(1, key(1, 1, 0)), (2, key(1, 2, 0))]);
    let at = world.state.revision();
    let next = NodeKey { generation: 2, public: key(1, 2, 0) };
    assert_eq!(world.tunnel(1).rotation, Rotation::Distributed { next, at });
    assert_eq!((world.told(2).0, world.told(1).1), (vec![(id(1), vec![1, 2])], vec![1, 2]));
    world.rotate(1);
    assert_eq!(world.tunnel(1).since, world.state.now());
    assert_eq!((world.told(2).0, world.told(1).1), (vec![(id(1), vec![2, 1])], vec![2, 1]));
    world.rotate(1);
    assert_eq!((world.told(2).0, world.told(1).1), (vec![(id(1), vec![2])], vec![2]));
}

#[test]
fn repeated_report_does_not_change_a_rotation() {
    let mut world = World::new();
    let (one, two) = ((1, key(1, 1, 0)), (2, key(1, 2, 0)));
    let keys: [&[_]; 7] =
        [&[one], &[one], &[one, two], &[one, two], &[one, two], &[two], &[one, two]];
    world.say(1, [one]);
    for (step, keys) in keys.into_iter().enumerate() {
        if matches!(step, 1 | 3 | 5) {
            world.rotate(1);
        }
        world.say(1, keys.iter().copied());
        let stands = world.tunnel(1);
        world.say(1, keys.iter().copied());
        assert_eq!(world.tunnel(1), stands, "step {step}");
        assert!(world.state.knows_tunnel(id(1), &report(keys.iter().copied())));
    }
    let done = world.tunnel(1);
    assert_eq!((done.current.generation, done.rotation), (2, Rotation::Idle));
}

#[test]
fn node_that_lost_keys_continues_with_the_others() {
    let (one, two) = ((1, key(1, 1, 0)), (2, key(1, 2, 0)));
    let rotated = |steps: usize| {
        let mut world = World::new();
        world.say(1, [one]);
        world.rotate(1);
        world.say(1, [one, two]);
        (0..steps).for_each(|_| world.rotate(1));
        world
    };
    let stands = |world: &World| (world.tunnel(1).current, world.tunnel(1).rotation);
    // All keys, in any phase.
    for steps in 0..=2 {
        let mut world = rotated(steps);
        world.say(1, [(1, key(1, 1, 9))]);
        let current = NodeKey { generation: 1, public: key(1, 1, 9) };
        assert_eq!(stands(&world), (current, Rotation::Idle), "after {steps}");
    }
    // The next key: the node creates it again, and the rotation waits for it again.
    let mut world = rotated(0);
    world.say(1, [one]);
    assert_eq!(world.tunnel(1).rotation, Rotation::Wanted);
    world.say(1, [one, (2, key(1, 2, 9))]);
    let (next, at) = (NodeKey { generation: 2, public: key(1, 2, 9) }, world.state.revision());
    assert_eq!(world.tunnel(1).rotation, Rotation::Distributed { next, at });
    // The node has created another key than the reported one.
    world.say(1, [one, (2, key(1, 2, 8))]);
    let (next, at) = (NodeKey { generation: 2, public: key(1, 2, 8) }, world.state.revision());
    assert_eq!(world.tunnel(1).rotation, Rotation::Distributed { next, at });
    // The current key, when others already know the next one.
    let mut world = rotated(0);
    world.say(1, [two]);
    assert_eq!(stands(&world), (NodeKey { generation: 2, public: two.1 }, Rotation::Idle));
    // The current key, when others still know the former one.
    let mut world = rotated(1);
    world.say(1, [one]);
    assert_eq!(stands(&world), (NodeKey { generation: 1, public: one.1 }, Rotation::Idle));
    // The former key.
    let mut world = rotated(1);
    world.say(1, [two]);
    assert_eq!(stands(&world), (NodeKey { generation: 2, public: two.1 }, Rotation::Idle));
}

#[test]
fn skipped_generation_is_ignored() {
    let mut world = World::new();
    world.say(1, [(1, key(1, 1, 0))]);
    world.rotate(1);
    world.say(1, [(1, key(1, 1, 0)), (3, key(1, 3, 0))]);
    assert_eq!(world.tunnel(1).rotation, Rotation::Wanted);
}

#[test]
fn late_command_of_a_leader_changes_nothing() {
    let mut world = World::new();
    let (one, two) = ((1, key(1, 1, 0)), (2, key(1, 2, 0)));
    let id = id(1);
    let rotate = |generation, from| Command::RotateKey { id, generation, from };
    let begin = rotate(1, Rotation::Idle);
    let none = world.apply(begin.clone()).unwrap_err();
    assert!(none.to_string().contains("not reported one yet"), "{none}");
    world.say(1, [one]);
    world.done(begin.clone());
    world.say(1, [one, two]);
    let distributed = rotate(1, world.tunnel(1).rotation);
    // Starting the rotation again changes nothing, whether it is in progress or completed.
    for step in 0..3 {
        let stands = world.tunnel(1);
        world.done(begin.clone());
        assert_eq!(world.tunnel(1), stands, "step {step}");
        if step < 2 {
            world.rotate(1);
        }
    }
    let refused = world.apply(distributed).unwrap_err();
    assert!(refused.to_string().contains("already moved on"), "{refused}");
    // The same phase of another rotation is not the same.
    world.rotate(1);
    world.say(1, [two, (3, key(1, 3, 0))]);
    let Rotation::Distributed { next, at } = world.tunnel(1).rotation else { panic!("next") };
    let earlier = Rotation::Distributed { next, at: at - 1 };
    assert!(world.apply(rotate(2, earlier)).is_err());
    world.done(rotate(2, Rotation::Distributed { next, at }));
}

#[test]
fn invalid_reports_are_rejected() {
    let mut world = World::new();
    world.say(1, [(1, key(1, 1, 0))]);
    world.rotate(1);
    world.say(1, [(1, key(1, 1, 0)), (2, key(1, 2, 0))]);
    let cases: [(&str, TunnelReport); 8] = [
        ("uses it", report([(1, key(1, 1, 0))])),
        ("uses it", report([(1, key(2, 1, 0)), (2, key(1, 2, 0))])),
        ("from 1 to 4", report([])),
        ("from 1 to 4", report((1..=5).map(|at| (at, key(2, at, 0))))),
        ("must differ", report([(1, key(2, 1, 0)), (2, key(2, 1, 0))])),
        ("must be from 1", report([(0, key(2, 0, 0))])),
        ("must be from 1", report([(u64::MAX, key(2, 0, 0))])),
        ("must be from 1", TunnelReport { lanes: 0, ..report([(1, key(2, 1, 0))]) }),
    ];
    for (why, report) in cases {
        let refused = world.apply(Command::ReportTunnel { id: id(2), report: report.clone() });
        let refused = refused.expect_err(&format!("{report:?}")).to_string();
        assert!(refused.contains(why), "{refused}");
        assert_eq!(world.state.node(id(2)).unwrap().tunnel, None);
    }
}

#[test]
fn keys_are_only_sent_to_nodes_that_share_an_encrypted_network() {
    let mut world = World::new();
    (1..=3).for_each(|node| world.say(node, [(1, key(node, 1, 0))]));
    world.network("").unwrap();
    let attached = world.attach(1);
    world.attach(2);
    assert_eq!(world.told(1).0, [(id(2), vec![1])]);
    assert_eq!(world.told(2).0, [(id(1), vec![1])]);
    assert_eq!(world.told(3).0, []);
    world.done(Command::DetachExternal { node: id(1), id: attached });
    assert_eq!((world.told(1).0, world.told(2).0), (vec![], vec![]));
}

#[test]
fn keys_of_a_removed_node_are_deleted_everywhere() {
    let mut world = World::new();
    world.network("true").unwrap();
    for node in 1..=3 {
        world.say(node, [(1, key(node, 1, 0))]);
        world.attach(node);
    }
    world.rotate(3);
    world.say(3, [(1, key(3, 1, 0)), (2, key(3, 2, 0))]);
    world.rotate(3);
    assert_eq!(world.told(1).0, [(id(2), vec![1]), (id(3), vec![2, 1])]);
    world.done(Command::RemoveNode { id: id(3), force: Force::Yes });
    assert_eq!(world.told(1).0, [(id(2), vec![1])]);
    assert_eq!(world.told(2).0, [(id(1), vec![1])]);
    assert_eq!(world.state.peers(id(1)), [id(2)].into());
    let items = world.state.assignments(id(3)).items;
    assert!(items.is_empty(), "a node that is not a member gets no assignments: {items:?}");
}

#[test]
fn encryption_cannot_change_while_the_network_exists_but_the_port_can() {
    let mut world = World::new();
    world.network("").unwrap();
    assert!(world.state.network(NET).unwrap().encrypted);
    let other = NetworkId::from_bytes([8; 32]);
    let refused = world.create(other, NetworkSpec::overlay("NET")).unwrap_err();
    assert!(
        refused.to_string().contains("already exists")
            && refused.to_string().contains("is encrypted")
    );
    let hint = refused.hint().unwrap();
    assert!(hint.contains("--network-add NEW --network-rm NET"), "{hint}");
    let mut same = NetworkSpec::overlay("net");
    same.options.insert("encrypted".into(), "true".into());
    let refused = world.create(other, same).unwrap_err();
    assert_eq!(refused.hint().as_deref(), Some("choose another name"));
    let port = |port| Command::UpdateCluster {
        expect: None,
        spec: ClusterSpec { wireguard_port: port, ..ClusterSpec::default() },
    };
    world.done(port(4500));
    assert_eq!(world.state.cluster().unwrap().spec.wireguard_port, 4500);
}

#[test]
fn network_option_overrides_default_encryption() {
    let mut world = World::new();
    let spec = ClusterSpec { encrypt_overlays: true, ..ClusterSpec::default() };
    world.done(Command::UpdateCluster { expect: None, spec });
    world.create(NET, NetworkSpec::overlay("net")).unwrap();
    assert!(world.state.network(NET).unwrap().encrypted);
    world.done(Command::RemoveNetwork { id: NET });
    world.network("false").unwrap();
    assert!(!world.state.network(NET).unwrap().encrypted);
}

#[derive(Clone, Debug)]
enum Event {
    /// The node creates the required generations, and deletes the others.
    Obeys,
    /// The node creates the required generations, and keeps its other keys.
    Makes,
    /// The node loses the key at this position.
    Loses(usize),
    /// The node reports its keys.
    Says,
    /// The leader continues the rotation; a late one continues it from the phase two steps ago.
    Rotates { late: bool },
}

fn events() -> impl Strategy<Value = Event> {
    prop_oneof![
        3 => Just(Event::Obeys),
        1 => Just(Event::Makes),
        1 => (0usize..3).prop_map(Event::Loses),
        5 => Just(Event::Says),
        4 => Just(Event::Rotates { late: false }),
        1 => Just(Event::Rotates { late: true }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    /// Whatever keys a node loses, and whenever it reports: the generations are consecutive, the
    /// current key is one that the node has, and a rotation is completed in the end.
    #[test]
    fn rotations_survive_lost_keys(events in prop::collection::vec(events(), 1..60)) {
        let mut world = World::new();
        let mut has = std::collections::BTreeMap::from([(1, key(1, 1, 0))]);
        let mut made = 0;
        let mut earlier = Vec::new();
        world.say(1, has.clone());
        // At the end, the node works correctly until the rotation is completed.
        let rest = [Event::Obeys, Event::Says, Event::Rotates { late: false }];
        let rest = std::iter::repeat_n(rest, 6).flatten();
        for event in events.into_iter().chain(rest) {
            let before = world.tunnel(1);
            let wanted = before.generations();
            match event {
                Event::Obeys | Event::Makes => {
                    for generation in wanted.iter().copied() {
                        made += 1;
                        has.entry(generation).or_insert(key(1, generation, made));
                    }
                    if matches!(event, Event::Obeys) {
                        has.retain(|generation, _| wanted.contains(generation));
                    }
                }
                Event::Loses(place) => {
                    if let Some(generation) = has.keys().nth(place).copied() {
                        has.remove(&generation);
                    }
                }
                Event::Says if has.is_empty() || has.len() > 4 => {}
                Event::Says => {
                    world.say(1, has.clone());
                    let after = world.tunnel(1);
                    let kept = has.get(&before.current.generation) == Some(&before.current.public);
                    prop_assert_eq!(kept, after.current == before.current);
                    prop_assert!(world.state.knows_tunnel(id(1), &report(has.clone())));
                }
                Event::Rotates { late } => {
                    let now = (before.current.generation, before.rotation);
                    earlier.push(now);
                    let (generation, from) = match late {
                        true => earlier[earlier.len().saturating_sub(3)],
                        false => now,
                    };
                    let begins = generation == before.current.generation && from == before.rotation;
                    let _ = world.apply(Command::RotateKey { id: id(1), generation, from });
                    if !begins {
                        prop_assert_eq!(&world.tunnel(1), &before);
                    }
                }
            }
            let after = world.tunnel(1);
            let known: BTreeSet<u64> = after.keys().iter().map(|key| key.generation).collect();
            let wanted: BTreeSet<u64> = after.generations().into_iter().collect();
            prop_assert!(known.is_subset(&wanted), "{:?}", after);
        }
        let end = world.tunnel(1);
        prop_assert_eq!(has.get(&end.current.generation), Some(&end.current.public));
    }
}

#[test]
fn workers_stand_by_as_relays_unless_a_node_is_closed() {
    let mut world = World::new();
    world.network("true").unwrap();
    (1..=3).for_each(|node| world.say(node, [(1, key(node, 1, 0))]));
    world.attach(2);
    world.attach(3);
    let known = |state: &State, node| {
        let items = state.assignments(id(node)).items;
        let Some(Item::Node(own)) = items.get(&Key::Node) else { panic!("{items:?}") };
        let nodes = own.relaying.as_ref()?.nodes.values();
        Some(Vec::from_iter(nodes.map(|it| (it.number, it.is_relay, it.is_closed))))
    };
    let mut describe = |node, closed| {
        let mut description = description(node);
        (description.closed, description.no_vxlan) = (closed, closed);
        let before = world.state.clone();
        world.done(Command::DescribeNode { id: id(node), description, raft_incarnation: None });
        let concerned = before.concerned(&world.state);
        let after = [1, 2, 3].map(|node| known(&world.state, node));
        for (node, after) in (1..).zip(&after) {
            assert!(concerned.includes(id(node)) || known(&before, node) == *after);
        }
        after
    };
    let all_stand_by = [[2, 3], [1, 3], [1, 2]]
        .map(|others| Some(Vec::from(others.map(|number| (number, true, false)))));
    assert_eq!(describe(1, false), all_stand_by);
    let [relay, open, closed] = describe(3, true).map(Option::unwrap);
    assert_eq!(relay, [(2, false, false), (3, false, true)]);
    assert_eq!(open, [(1, true, false), (3, false, true)]);
    assert_eq!(closed, [(1, true, false), (2, false, false)]);
    assert_eq!(describe(3, false), all_stand_by);
}
