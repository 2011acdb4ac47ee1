//! Tests of the keys for encrypted links: reporting, rotation, and reading a node's links.

use std::time::Duration;

use tonic::{Code, Status};
use weft_model::{
    AttachmentId, Command, NetworkId, PublicKey, TunnelReport, WireguardBackend,
    assignments::{Item, Key},
    command::NewExternalAttachment,
    spec::Role,
};
use weft_proto::{
    convert::{session::tunnel_to_wire, value::duration},
    v1::{
        KeyRotation, Network, NodeTunnel, SessionRequest, TunnelEngine, UpdateClusterRequest,
        session_request::Request,
    },
};

use crate::support::{Node, Session, refused, refused_for, wait_for, wire};

fn key(name: u8, generation: u64) -> PublicKey {
    let mut key = [name; 32];
    key[0] = u8::try_from(generation).unwrap();
    PublicKey(key)
}

async fn say(session: &Session, name: u8, generations: &[u64]) {
    let keys = generations.iter().map(|generation| (*generation, key(name, *generation)));
    let report = TunnelReport {
        engine: WireguardBackend::Userspace,
        reason: "the kernel has no WireGuard".into(),
        lanes: 2,
        keys: keys.collect(),
    };
    let request = Some(Request::Tunnel(tunnel_to_wire(&report)));
    session.to_manager.send(SessionRequest { request }).await.unwrap();
}

async fn tunnel(node: &Node, of: &str) -> Option<NodeTunnel> {
    let answer = node.nodes().get(wire!(GetNodeRequest { node: of })).await;
    answer.unwrap().into_inner().node.unwrap().tunnel
}

async fn create(node: &Node, name: &str, option: Option<&str>) -> Result<Network, Status> {
    let options = option.map(|value| ("encrypted".to_owned(), value.to_owned()));
    let options = std::collections::BTreeMap::from_iter(options);
    node.create_network(wire!(NetworkSpec { name, attachable: true, options }), "").await
}

async fn attach(manager: &Node, node: &Node, network: NetworkId) {
    let state = manager.manager().view();
    let external = NewExternalAttachment {
        id: AttachmentId::from_bytes([u8::try_from(node.number).unwrap(); 32]),
        network,
        node: node.id,
        name: format!("on-{}", node.description.hostname),
        aliases: Vec::new(),
        hostname: String::new(),
        service: None,
        addresses: state.choose_addresses(network).unwrap(),
    };
    manager.write(Command::AttachExternal { external }).await;
}

/// Reads assignments until the other nodes have these keys, the current one first.
async fn until_known(session: &mut Session, wanted: &[PublicKey]) {
    loop {
        let items = session.assignments.items.values();
        let peers =
            items.filter_map(|item| if let Item::Peer(peer) = item { Some(peer) } else { None });
        let keys: Vec<_> = peers.flat_map(|peer| peer.keys.iter().map(|key| key.public)).collect();
        if keys == wanted {
            return;
        }
        session.next().await.unwrap();
    }
}

/// Returns the keys by which relays know the node.
fn own_keys(session: &Session) -> Vec<PublicKey> {
    let Some(Item::Node(node)) = session.assignments.items.get(&Key::Node) else { return vec![] };
    node.relaying.as_ref().map(|relaying| relaying.own.keys.clone()).unwrap_or_default()
}

fn generations(session: &Session) -> Vec<u64> {
    let Some(Item::Node(node)) = session.assignments.items.get(&Key::Node) else { return vec![] };
    node.tunnel.clone().map(|tunnel| tunnel.generations).unwrap_or_default()
}

#[tokio::test]
async fn a_key_rotation_waits_for_all_affected_nodes() {
    let node = Node::first().await;
    let (one, two) = (node.join("one", Role::Worker).await, node.join("two", Role::Worker).await);
    let mut first = one.session(&node).await.unwrap();
    let mut second = two.session(&node).await.unwrap();
    assert_eq!(tunnel(&node, "one").await, None);
    let mut client = node.nodes();
    let rotate = wire!(RotateKeyRequest { node: "one" });
    let (what, hint) = refused(client.rotate_key(rotate.clone()).await, Code::FailedPrecondition);
    assert!(what.contains("not reported one yet") && hint.contains("node inspect one"), "{what}");

    let network: NetworkId = create(&node, "net", Some("")).await.unwrap().id.parse().unwrap();
    say(&first, 1, &[1]).await;
    say(&second, 2, &[1]).await;
    attach(&node, &one, network).await;
    attach(&node, &two, network).await;
    until_known(&mut first, &[key(2, 1)]).await;
    until_known(&mut second, &[key(1, 1)]).await;
    let shown = tunnel(&node, "one").await.unwrap();
    assert_eq!(shown.engine(), TunnelEngine::Userspace);
    assert_eq!((&shown.public_key[..], shown.generation), (&key(1, 1).0[..], 1));
    // Odd generations have odd addresses and ports.
    assert_eq!((shown.lanes, shown.port), (2, 51_821));
    let address = format!("100.64.0.{}", one.number * 2 + 1);
    assert_eq!((shown.address, shown.waiting_for), (address, Vec::<String>::new()));

    let began = client.rotate_key(rotate.clone()).await.unwrap().into_inner().node.unwrap();
    let began = began.tunnel.unwrap();
    assert_eq!(began.rotation(), KeyRotation::Wanted);
    assert_eq!(began.waiting_for, ["one"]);
    while generations(&first) != [1, 2] {
        first.next().await.unwrap();
    }
    say(&first, 1, &[1, 2]).await;
    while own_keys(&first) != [key(1, 1), key(1, 2)] {
        first.next().await.unwrap();
    }
    // The other node has not read its assignments yet, so it blocks the rotation. A repeated
    // request has no effect.
    let waits = wait_for("the next key", || async {
        let shown = tunnel(&node, "one").await.unwrap();
        (shown.waiting_for == ["two"]).then_some(shown)
    });
    assert_eq!(waits.await.rotation(), KeyRotation::Distributed);
    let again = client.rotate_key(rotate).await.unwrap().into_inner().node.unwrap();
    assert_eq!(again.tunnel.unwrap().rotation(), KeyRotation::Distributed);
    until_known(&mut second, &[key(1, 1), key(1, 2)]).await;
    until_known(&mut second, &[key(1, 2), key(1, 1)]).await;
    while generations(&first) != [2, 1] {
        first.next().await.unwrap();
    }
    until_known(&mut second, &[key(1, 2)]).await;
    let shown = tunnel(&node, "one").await.unwrap();
    assert_eq!((shown.rotation(), shown.generation), (KeyRotation::Idle, 2));
    assert_eq!((shown.port, &shown.public_key[..]), (51_820, &key(1, 2).0[..]));

    let request = wire!(RemoveNodeRequest { node: "one", force: true });
    client.remove(request).await.unwrap();
    until_known(&mut second, &[]).await;
}

#[tokio::test]
async fn the_key_of_another_node_is_refused_and_the_session_ends_with_the_reason() {
    let node = Node::first().await;
    let (one, two) = (node.join("one", Role::Worker).await, node.join("two", Role::Worker).await);
    let first = one.session(&node).await.unwrap();
    say(&first, 1, &[1]).await;
    wait_for("the key", || tunnel(&node, "one")).await;
    let second = two.session(&node).await.unwrap();
    say(&second, 1, &[1]).await;
    let end = second.end().await;
    assert_eq!(end.code(), Code::FailedPrecondition, "{end:?}");
    assert!(end.message().contains("node one uses it"), "{end:?}");
    assert_eq!(tunnel(&node, "two").await, None);
}

#[tokio::test]
async fn links_are_read_from_the_node_and_an_unreachable_one_is_named() {
    let node = Node::first().await;
    let worker = node.join("w1", Role::Worker).await;
    let mut client = node.nodes();
    let links = || wire!(NodeLinksRequest { node: "w1" });
    let answer = client.links(links()).await;
    let hint = refused_for(answer, Code::Unavailable, "cannot reach node w1: it is unknown");
    assert_eq!(hint, "check the node: weft node inspect w1");
    let _session = worker.session(&node).await.unwrap();
    let answer = client.links(links()).await.unwrap().into_inner();
    assert_eq!(answer.peers[0].hostname, "a peer of the agent");
    refused(client.links(wire!(NodeLinksRequest { node: "w2" })).await, Code::NotFound);
    // The leader can be queried like any other node.
    let _own = node.session(&node).await.unwrap();
    client.links(wire!(NodeLinksRequest { node: "self" })).await.unwrap();
    // No manager has a connection to this node; open ones would survive the drop.
    let other = node.join("w3", Role::Worker).await;
    let _other = other.session(&node).await.unwrap();
    drop(other);
    let request = wire!(NodeLinksRequest { node: "w3" });
    refused_for(client.links(request).await, Code::Unavailable, "cannot reach node w3");
}

#[tokio::test]
async fn encryption_follows_the_network_option_or_the_cluster_default() {
    let node = Node::first().await;
    let manager = node.manager();
    let update = async |request| weft_manager::api::cluster::update(&manager, request).await;
    let change = |encrypt| wire!(UpdateClusterRequest { encrypt_overlays: Some(encrypt) });
    assert!(!create(&node, "plain", None).await.unwrap().encrypted);
    assert!(create(&node, "secret", Some("true")).await.unwrap().encrypted);
    update(change(true)).await.unwrap();
    assert!(create(&node, "usual", None).await.unwrap().encrypted);
    assert!(!create(&node, "open", Some("false")).await.unwrap().encrypted);
    let (what, hint) = refused(create(&node, "plain", Some("")).await, Code::AlreadyExists);
    assert!(what.contains("network plain already exists"), "{what}");
    assert!(what.contains("not encrypted"), "{what}");
    assert!(hint.contains("--network-add NEW --network-rm plain"), "{hint}");

    let port = UpdateClusterRequest { wireguard_port: Some(4500), ..Default::default() };
    assert_eq!(update(port).await.unwrap().cluster.unwrap().spec.unwrap().wireguard_port, 4500);
    let age = |seconds| {
        wire!(UpdateClusterRequest { key_rotation: duration(Duration::from_secs(seconds)) })
    };
    refused_for(update(age(59)).await, Code::InvalidArgument, "--key-rotation");
    let spec = update(age(60)).await.unwrap().cluster.unwrap().spec.unwrap();
    assert_eq!(spec.key_rotation, Some(duration(Duration::from_secs(60))));
    let spec = update(age(0)).await.unwrap().cluster.unwrap().spec.unwrap();
    assert_eq!((spec.key_rotation, spec.encrypt_overlays), (None, true));
}
