//! Sandboxes with so many VIPs that they get only those that they use.
//!
//! On a kernel without packet queues they get all, and the tests expect that.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use weft_overlay::{Completeness, Scope};

use super::lab::*;

const SUBNETS: &[(&str, &str)] = &[("10.1.0.0/16", "10.1.0.1"), ("fd01::/64", "fd01::1")];

/// A client, and two servers `b` and `c`, on a network with five VIPs.
fn client_and_servers() -> (Lab, [Space; 3]) {
    let mut lab = Lab::with_overlay(1, SUBNETS);
    let spaces = [("a", 2), ("b", 3), ("c", 4)].map(|(name, host)| {
        let addresses = [format!("10.1.0.{host}/16"), format!("fd01::{host}/64")];
        let space = lab.attach(0, name, &[(VNI, &[&addresses[0], &addresses[1]])]);
        space.serve_tcp("[::]:80", name);
        space.serve_udp("[::]:81", name);
        space
    });
    lab.set_vip("10.1.0.200", &["10.1.0.3"]);
    lab.set_vip("10.1.0.201", &["10.1.0.3", "10.1.0.4"]);
    lab.set_vip("10.1.0.202", &[]);
    lab.set_vip("fd01::20", &["fd01::3"]);
    lab.set_vip("fd01::21", &["fd01::3", "fd01::4"]);
    (lab, spaces)
}

/// Adds 3,000 VIPs from 10.1.1.0 on, with `c` as their backend.
fn grow(lab: &mut Lab) {
    let vip = |n: u32| IpAddr::from(Ipv4Addr::from_bits(0x0a01_0100 + n));
    let vips = &mut lab.nodes[0].desired.sandboxes.get_mut("a").unwrap().vips;
    Arc::make_mut(vips).extend((0..3000).map(|n| (vip(n), vec![ip("10.1.0.4")])));
    lab.settle();
}

fn has_queues(client: &Space) -> bool {
    client.try_sh(include_str!("../../../tests/packet-queues.sh")).is_ok()
}

/// Checks that the sandbox has loaded the IPv4 VIPs `used`, or all without packet queues.
#[track_caller]
fn assert_loaded(client: &Space, used: &[&str]) {
    let loaded = listed(client, "vips4");
    if has_queues(client) { assert_eq!(loaded, used) } else { assert_eq!(loaded.len(), 3003) }
}

/// Returns the addresses in an IPv4 set of the sandbox.
fn listed(space: &Space, set: &str) -> Vec<String> {
    let text = space.sh(&format!("nft list set inet weft {set}"));
    let words = text.split([' ', ',', '\n', '\t']).filter(|word| word.starts_with("10."));
    BTreeSet::from_iter(words.map(str::to_owned)).into_iter().collect()
}

fn server(client: &Space, address: &str) -> String {
    client.ask_tcp(address).unwrap()[..1].to_owned()
}

#[test]
fn only_used_vips_are_loaded_and_no_first_packet_is_lost() {
    let (mut lab, [a, b, _c]) = client_and_servers();
    grow(&mut lab);
    assert_loaded(&a, &[]);
    assert!(a.reaches("fd01::1"), "the interface is ready");
    // UDP is not sent again.
    for (address, name) in [("10.1.0.200:81", "b"), ("10.1.9.9:81", "c"), ("10.1.0.4:81", "c")] {
        assert_eq!(ask_udp(&a.udp("0.0.0.0:0"), address).unwrap(), name, "{address}");
    }
    assert_eq!(server(&a, "[fd01::20]:80"), "b");
    assert_eq!(server(&a, "[fd01::4]:80"), "c");
    for address in ["10.1.0.201:80", "[fd01::21]:80"] {
        let servers = BTreeSet::from([server(&a, address), server(&a, address)]);
        assert_eq!(servers.len(), 2, "{address}");
    }
    assert_eq!(a.ask_tcp("10.1.0.202:80").unwrap_err().kind(), ErrorKind::ConnectionRefused);
    assert_eq!(server(&b, "10.1.0.2:80"), "a");
    assert_eq!(lab.nodes[0].settle().executed, []);
    assert_loaded(&a, &["10.1.0.200", "10.1.0.201", "10.1.0.202", "10.1.9.9"]);
    let direct: &[&str] = if has_queues(&a) { &["10.1.0.1", "10.1.0.2", "10.1.0.4"] } else { &[] };
    assert_eq!(listed(&a, "direct4"), direct);
}

#[test]
fn datagrams_that_wait_together_reach_one_backend_from_their_own_port() {
    let (mut lab, [a, b, c]) = client_and_servers();
    (1..=10).for_each(|n| lab.set_vip(&format!("10.1.99.{n}"), &["10.1.0.3", "10.1.0.4"]));
    grow(&mut lab);
    let (tell, told) = std::sync::mpsc::channel();
    for (name, space) in [("b", &b), ("c", &c)] {
        let (socket, tell) = (space.udp("0.0.0.0:82"), tell.clone());
        socket.set_read_timeout(None).unwrap();
        std::thread::spawn(move || {
            while let Ok((_, from)) = socket.recv_from(&mut [0]) {
                let _ = tell.send((name, from.port()));
            }
        });
    }
    let vips = (1..=10).flat_map(|n| [format!("10.1.99.{n}"), format!("10.1.1.{n}")]);
    for address in vips.chain(["10.1.0.3".to_owned(), "10.1.0.4".to_owned()]) {
        let socket = a.udp("0.0.0.0:0");
        for _ in 0..16 {
            socket.send_to(b"?", format!("{address}:82")).unwrap();
        }
        let seen = BTreeSet::from_iter((0..16).map(|_| told.recv_timeout(PATIENCE).unwrap()));
        let ports = Vec::from_iter(seen.iter().map(|(_, port)| *port));
        assert_eq!(ports, [socket.local_addr().unwrap().port()], "{address}: {seen:?}");
    }
}

#[test]
fn changes_touch_a_sandbox_only_if_it_has_used_the_address() {
    let (mut lab, [a, _b, _c]) = client_and_servers();
    grow(&mut lab);
    lab.set_vip("10.1.1.1", &["10.1.0.3"]);
    let executed = lab.nodes[0].look_at_changes().executed;
    assert_eq!(executed.is_empty(), has_queues(&a), "{executed:?}");
    let socket = a.udp("0.0.0.0:0");
    assert_eq!(ask_udp(&socket, "10.1.1.1:81").unwrap(), "b");
    assert!(!a.tcp_passes("10.1.0.99:80"));
    lab.set_vip("10.1.1.1", &["10.1.0.4"]);
    lab.set_vip("10.1.0.99", &["10.1.0.3"]);
    lab.set_vip("10.1.200.1", &["10.1.0.3"]);
    assert!(lab.nodes[0].look_at_changes().is_settled());
    assert_eq!(ask_udp(&socket, "10.1.1.1:81").unwrap(), "c", "the backend left");
    assert_eq!(server(&a, "10.1.0.99:80"), "b", "the address became a VIP");
    assert_eq!(server(&a, "10.1.200.1:80"), "b", "the block is new");
}

#[test]
fn used_vips_work_without_a_daemon_and_others_wait_for_it() {
    let (mut lab, [a, b, _c]) = client_and_servers();
    grow(&mut lab);
    assert_eq!(server(&a, "10.1.0.200:80"), "b");
    let Node { run, space, reconciler, desired, .. } = lab.nodes.remove(0);
    drop(reconciler);
    assert_eq!(server(&a, "10.1.0.200:80"), "b");
    assert_eq!(server(&b, "10.1.0.2:80"), "a");
    let socket = a.udp("0.0.0.0:0");
    let unused = if has_queues(&a) { Err(ErrorKind::WouldBlock) } else { Ok("c".to_owned()) };
    assert_eq!(ask_udp(&socket, "10.1.1.1:81").map_err(|error| error.kind()), unused);
    let node = Node { desired, ..Node::new(space, run) };
    assert_eq!(node.look(Completeness::Partial, Scope::Full).executed, []);
    assert_eq!(ask_udp(&socket, "10.1.1.1:81").unwrap(), "c", "the same flow");
    assert_eq!(node.settle().executed, []);
}

#[test]
fn growing_keeps_the_loaded_vips_and_preloading_loads_all() {
    let (mut lab, [a, _b, _c]) = client_and_servers();
    lab.settle();
    assert_eq!(listed(&a, "blocks4"), [""; 0]);
    grow(&mut lab);
    assert_loaded(&a, &["10.1.0.200", "10.1.0.201", "10.1.0.202"]);
    lab.nodes[0].desired.preload_vips = true;
    assert!(lab.nodes[0].look(Completeness::Partial, Scope::Full).is_settled());
    assert_eq!((listed(&a, "vips4").len(), listed(&a, "blocks4").len()), (3003, 0));
}

#[test]
fn packets_that_other_rules_queue_are_dropped() {
    let (mut lab, [a, _b, _c]) = client_and_servers();
    grow(&mut lab);
    a.sh("nft insert rule inet weft balance_out udp dport 9 counter goto hold");
    assert!(ask_udp(&a.udp("0.0.0.0:0"), "10.1.0.3:9").is_err());
    assert_eq!(server(&a, "10.1.0.200:80"), "b");
    let rules = a.sh("nft list chain inet weft balance_out");
    let passes = if has_queues(&a) { 3 } else { 1 };
    assert!(rules.contains(&format!("counter packets {passes} ")), "{rules}");
}
