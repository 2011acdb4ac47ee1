//! The gateway's filter and limits, in memory.

use std::net::{IpAddr, SocketAddr};

use proptest::prelude::*;
use weft_wireguard::{
    Key,
    gateway::fuzzing::{Connected, DEVICE, EXPIRY, Sent, addresses, initiation, run, tcp},
};

const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;

fn end(family: usize, host: u8, port: u16) -> SocketAddr {
    SocketAddr::new(addresses(host)[family], port)
}

fn with(mut packet: Vec<u8>, at: usize, byte: u8) -> Vec<u8> {
    packet[at] = byte;
    packet
}

fn passes(sent: Sent) -> bool {
    sent != Sent::default()
}

#[test]
fn device_opens_only_granted_connections_and_accepts_none() {
    for (family, protocol_at) in [(0, 9), (1, 6)] {
        let mut gateway = Connected::default();
        let (own, web) = (end(family, 9, 5000), end(family, 2, 80));
        let syn = |from, to| tcp([from, to], SYN, [0; 2]);
        assert!(passes(gateway.device_sends(&syn(own, web))));
        for (what, packet) in [
            ("another port", syn(own, end(family, 2, 81))),
            ("another host", syn(own, end(family, 3, 80))),
            ("another source", syn(end(family, 8, 5000), web)),
            ("another protocol", with(syn(own, web), protocol_at, 132)),
            ("a routing header", with(syn(own, web), protocol_at, 43)),
        ] {
            assert!(!passes(gateway.device_sends(&packet)), "{what}");
        }
        assert!(!passes(gateway.network_sends(&syn(web, own))));
        assert!(passes(gateway.network_sends(&tcp([web, own], SYN | ACK, [0; 2]))));

        let udp = |from, to| with(syn(from, to), protocol_at, 17);
        assert!(!passes(gateway.network_sends(&udp(web, own))));
        assert!(passes(gateway.device_sends(&udp(own, web))));
        gateway.wait(120);
        assert!(passes(gateway.network_sends(&udp(web, own))));
        gateway.wait(240);
        assert!(!passes(gateway.network_sends(&udp(web, own))));
    }
}

#[test]
fn options_and_fragments_that_overwrite_a_header_are_denied() {
    let mut gateway = Connected::default();
    let syn = || tcp([end(0, 9, 5000), end(0, 2, 80)], SYN, [0; 2]);
    assert!(!passes(gateway.device_sends(&with(syn(), 0, 0x46))));
    assert!(!passes(gateway.device_sends(&with(syn(), 7, 1))));
    assert!(passes(gateway.device_sends(&with(syn(), 7, 100))));
}

#[test]
fn strangers_get_no_answer_and_use_up_only_their_own_limits() {
    let (mut gateway, stranger) = (Connected::default(), initiation(Key([3; 32])));
    let flood = |gateway: &mut Connected, host| {
        (0..30).for_each(|_| assert!(!passes(gateway.receive([198, 51, 100, host], &stranger))));
    };
    let connects =
        |gateway: &mut Connected, from| passes(gateway.receive(from, &initiation(DEVICE)));
    flood(&mut gateway, 0);
    assert!(!connects(&mut gateway, [198, 51, 100, 0]));
    assert!(connects(&mut gateway, [203, 0, 113, 1]));
    (1..50).for_each(|host| flood(&mut gateway, host));
    assert!(!connects(&mut gateway, [203, 0, 113, 1]));
    assert!(connects(&mut gateway, [192, 0, 2, 1]), "where the device was last seen");
    gateway.wait(1);
    assert!(connects(&mut gateway, [198, 51, 100, 0]));
}

#[test]
fn replies_follow_a_device_that_moves_but_not_a_recorded_packet() {
    let mut gateway = Connected::default();
    let keepalive = gateway.seal(&[]);
    gateway.receive([203, 0, 113, 1], &keepalive);
    gateway.receive([198, 51, 100, 1], &keepalive);
    let sent = gateway.network_sends(&tcp([end(0, 2, 80), end(0, 9, 5000)], ACK, [0; 2]));
    assert_eq!(sent.datagrams[0].0, IpAddr::from([203, 0, 113, 1]));
}

#[test]
fn expiry_resets_connections_and_makes_the_device_a_stranger() {
    let (mut gateway, own, web) = (Connected::default(), end(0, 9, 5000), end(0, 2, 80));
    gateway.network_sends(&tcp([web, own], SYN | ACK, [70, 31]));
    assert!(gateway.wait(EXPIRY - 1).packets.is_empty());
    assert_eq!(gateway.wait(1).packets, [tcp([own, web], RST | ACK, [31, 71])]);
    assert!(!passes(gateway.device_sends(&tcp([own, web], ACK, [31, 71]))));
    assert!(!passes(gateway.receive([192, 0, 2, 1], &initiation(DEVICE))));
}

fn step() -> impl Strategy<Value = Vec<u8>> {
    let flips = prop::collection::vec(prop_oneof![15 => Just(0), 1 => any::<u8>()], 0..70);
    (any::<u8>(), flips).prop_map(|(kind, flips)| [vec![kind, flips.len() as u8], flips].concat())
}

proptest! {
    #[test]
    fn damaged_packets_reach_nothing_else(steps in prop::collection::vec(step(), 0..40)) {
        run(&steps.concat());
    }
}
