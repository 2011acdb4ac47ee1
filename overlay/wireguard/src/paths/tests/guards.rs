//! Packets that a node must not answer or pass on.

use std::net::SocketAddr;

use super::{
    nat::Kind::{Home, Symmetric},
    net::{Net, PORT, RATE, STEP, Sent, message},
    pair, seconds,
};
use crate::paths::{
    Hop, Refusal, Target,
    header::{CONTROL, DATA, Header, Session},
    message::{Body, Message, Nat, Step},
    secret::Secret,
};

fn stranger() -> Hop {
    Hop::Udp("198.51.100.7:4000".parse().unwrap())
}

/// Returns the packets that a node sends because of one that arrives.
fn answers(net: &mut Net, node: usize, from: Hop, packet: &[u8]) -> Vec<(Target, Vec<u8>)> {
    let mut sent = Sent::default();
    net.hosts[node].mesh.take(from, packet, net.now, &mut sent);
    sent.0
}

fn drops(net: &Net, node: usize, reason: Refusal) -> u64 {
    net.hosts[node].mesh.status(net.now).drops.get(&reason).copied().unwrap_or(0)
}

fn packet(kind: u8, onward: bool, node: u64, rest: &[u8]) -> Vec<u8> {
    [&Header { kind, session: Session::default(), onward, node }.to_bytes()[..], rest].concat()
}

/// Returns a new message of one node for another.
fn signed(net: &Net, from: usize, to: u64, body: Body) -> Vec<u8> {
    let (config, mut secret) = (net.config(from), Secret::default());
    secret.set_keys(&config.keys, &config.peers[&to].keys);
    let message = Message { stamp: u64::MAX, nat: Nat::default(), body }.encode();
    packet(CONTROL, false, from as u64, &secret.sign(from as u64, to, &message).unwrap())
}

#[test]
fn strangers_and_replays_get_no_answer_and_move_no_route() {
    let mut net = pair(Symmetric, Home);
    net.run(seconds(100));
    assert!(net.carries(2, 3));
    for (node, _, bytes) in std::mem::take(&mut net.capture) {
        assert_eq!(answers(&mut net, node, stranger(), &bytes), []);
    }
    assert!(drops(&net, 0, Refusal::Replayed) > 200);
    let ping = signed(&net, 2, 0, Body::Ping);
    let reflected = packet(CONTROL, false, 0, &ping[4..]);
    assert_eq!(answers(&mut net, 2, stranger(), &reflected), []);
    assert_eq!(answers(&mut net, 1, stranger(), &ping), [], "it is for another relay");
    for at in 4..ping.len() - 64 {
        let mut changed = ping.clone();
        changed[at] ^= 1;
        assert_eq!(answers(&mut net, 0, stranger(), &changed), []);
    }
    assert_eq!(answers(&mut net, 0, stranger(), &ping).len(), 2, "a pong and a ping");
    assert!(net.carries(2, 3), "the address has not answered that ping");
}

#[test]
fn a_relay_serves_current_members_only_and_other_nodes_do_not_relay() {
    let mut net = Net::new(1, &[Symmetric, Symmetric, Home, Home]);
    net.run(seconds(2));
    assert!(net.carries(1, 2) && net.is_direct(3, 4));
    let from = Hop::Udp(SocketAddr::new(net.sites[3].outside, PORT));
    for (onward, node) in [(true, 0), (false, 1)] {
        assert_eq!(answers(&mut net, 4, from, &packet(DATA, onward, node, &[0; 60])), []);
    }
    let mut config = net.config(0);
    config.peers.remove(&1);
    net.hosts[0].mesh.configure(config, net.now);
    net.capture.clear();
    assert!(!net.carries(1, 2));
    net.run(seconds(3));
    assert!(net.capture.iter().all(|(receiver, ..)| *receiver != 1));
}

#[test]
fn each_node_has_its_own_limits_of_packets_and_handshakes() {
    let mut net = Net::new(1, &[Symmetric, Symmetric, Symmetric]);
    net.run(seconds(8));
    (0..100).for_each(|_| net.wireguard(1, 2, &message(1, 148)));
    net.wireguard(3, 2, &message(1, 148));
    net.run(3 * STEP);
    assert_eq!(net.hosts[2].got.len(), 64 + 1);
    (0..2 * RATE).for_each(|_| net.wireguard(1, 2, &message(4, 100)));
    net.run(3 * STEP);
    assert!(drops(&net, 0, Refusal::Limited) >= u64::from(RATE));
    assert!(net.carries(2, 3));
}

#[test]
fn few_candidates_are_probed_and_none_of_this_host_or_its_link() {
    let bad = ["127.0.0.1:53", "169.254.1.1:80", "[::ffff:127.0.0.1]:53", "224.0.0.1:9"];
    let worse = ["[fe80::1]:9", "0.0.0.0:9", "192.168.1.10:9", "192.0.2.1:0"];
    let many = ["192.0.2.1:1", "192.0.2.1:2", "192.0.2.1:3", "192.0.2.1:4", "192.0.2.1:5"];
    for (candidates, probes) in [(&bad[..], 0), (&worse, 0), (&many, 4)] {
        let mut net = pair(Home, Home);
        let candidates = candidates.iter().map(|it| it.parse().unwrap()).collect();
        let message = signed(&net, 3, 2, Body::Punch(Step::Sent, candidates));
        assert_eq!(answers(&mut net, 2, stranger(), &message).len(), probes);
    }
}

proptest::proptest! {
    #[test]
    fn arbitrary_input_does_no_harm(
        steps in proptest::collection::vec(proptest::collection::vec(0_u8..=255, 1..70), 0..100),
    ) {
        let framed = |step: &Vec<u8>| [&[step[0], step.len() as u8 - 1], &step[1..]].concat();
        let input = Vec::from_iter(steps.iter().flat_map(framed));
        crate::fuzzing::relay(&input);
        crate::fuzzing::stream(&input).unwrap();
    }
}
