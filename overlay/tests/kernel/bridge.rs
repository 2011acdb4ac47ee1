//! Bridges of one host: connectivity, and interfaces that are added and removed while a container
//! runs.

use weft_overlay::*;

use super::lab::*;

fn change(lab: &mut Lab, network: NetworkKey, edit: impl FnOnce(&mut Bridge)) {
    match &mut lab.nodes[0].desired.networks.get_mut(&network).unwrap().kind {
        Kind::Bridge(bridge) => edit(bridge),
        _ => unreachable!("the tests of this file make bridges"),
    }
}

#[test]
fn members_reach_each_other_the_host_and_external_addresses() {
    let mut lab = Lab::alone();
    let one = lab.local(1, ONE, Kind::Bridge(bridge("weft0")));
    let a = lab.join("a", &[(one, "eth0", &["10.1.0.2/24", "fd01::2/64"], 0)]);
    let b = lab.join("b", &[(one, "eth0", &["10.1.0.3/24", "fd01::3/64"], 0)]);
    lab.nodes[0].desired.networks.get_mut(&one).unwrap().mtu = Some(1400);
    lab.settle();
    for target in ["10.1.0.3", "fd01::3", "10.1.0.1", "fd01::1"] {
        assert!(a.reaches(target), "a cannot reach {target}");
    }
    b.serve_tcp("[::]:80", "b");
    let host = &lab.nodes[0].space;
    assert_eq!(host.ask_tcp("10.1.0.3:80").unwrap(), "b 10.1.0.1");
    assert_eq!(host.ask_tcp("[fd01::3]:80").unwrap(), "b fd01::1");
    assert!(host.sh("ip -d link show weft0").contains("mtu 1400"));
    assert!(a.sh("ip link show eth0").contains("mtu 1400"));
    let outside = lab.outside();
    assert_eq!(a.ask_tcp("192.0.2.9:80").unwrap(), "out 192.0.2.1");
    assert_eq!(a.ask_tcp("[2001:db8::9]:80").unwrap(), "out 2001:db8::1");
    // Without masquerading, containers keep their own addresses.
    change(&mut lab, one, |bridge| bridge.masquerade = false);
    lab.settle();
    outside.sh("ip route add 10.1.0.0/24 via 192.0.2.1");
    assert_eq!(a.ask_tcp("192.0.2.9:80").unwrap(), "out 10.1.0.2");
    // Replies are let in, new connections are not.
    assert!(!outside.tcp_passes("10.1.0.3:80"));
}

#[test]
fn networks_of_one_host_are_isolated_even_without_nftables() {
    let mut lab = Lab::with_overlay(1, &[("10.9.0.0/24", "10.9.0.1")]);
    let one = lab.local(1, ONE, Kind::Bridge(bridge("weft0")));
    let two = lab.local(2, TWO, Kind::Bridge(bridge("br-000000000002")));
    let a = lab.join("a", &[(one, "eth0", &["10.1.0.2/24", "fd01::2/64"], 0)]);
    let b = lab.join("b", &[(two, "eth0", &["10.2.0.2/24", "fd02::2/64"], 0)]);
    let c = lab.attach(0, "c", &[(VNI, &["10.9.0.2/24"])]);
    let both = lab.join(
        "both",
        &[
            (one, "eth0", &["10.1.0.4/24", "fd01::4/64"], 0),
            (two, "eth1", &["10.2.0.4/24", "fd02::4/64"], 1),
        ],
    );
    lab.nodes[0].desired.networks.get_mut(&two).unwrap().internal = true;
    lab.settle();
    let _outside = lab.outside();
    b.serve_tcp("[::]:80", "b");
    c.serve_tcp("10.9.0.2:80", "c");
    let apart = |when| {
        for target in ["10.2.0.2:80", "[fd02::2]:80", "10.9.0.2:80"] {
            assert!(!a.tcp_passes(target), "{target} {when}");
        }
        assert!(!b.tcp_passes("10.9.0.2:80"), "{when}");
        assert!(!b.tcp_passes("192.0.2.9:80"), "an internal network, {when}");
        assert!(both.reaches("10.1.0.2") && both.reaches("fd02::2"), "{when}");
    };
    apart("with the firewall");
    lab.nodes[0].space.sh("nft flush ruleset");
    apart("with the firewall flushed");
}

#[test]
fn interfaces_are_added_and_removed_while_a_container_runs() {
    let mut lab = Lab::alone();
    let one = lab.local(1, ONE, Kind::Bridge(bridge("weft0")));
    let two = lab.local(2, TWO, Kind::Bridge(bridge("br-000000000002")));
    let a = lab.join("a", &[(one, "eth0", &["10.1.0.2/24", "fd01::2/64"], 5)]);
    let _b = lab.join("b", &[(two, "eth0", &["10.2.0.3/24", "fd02::3/64"], 0)]);
    lab.settle();
    let route = || a.sh("ip route show default; ip -6 route show default");
    let identity = || a.sh("ip -o link show eth0");
    let before = identity();
    assert!(route().contains("via 10.1.0.1 dev eth0"));
    let ports = |lab: &mut Lab,
                 edit: &dyn Fn(&mut std::collections::BTreeMap<NetworkKey, Port>)| {
        edit(&mut lab.nodes[0].desired.sandboxes.get_mut("a").unwrap().attachments);
        let report = lab.nodes[0].look_at_changes();
        assert!(report.is_settled(), "{:?}", report.failed);
        report
    };
    let second = port("eth1", &["10.2.0.2/24", "fd02::2/64"], 9);
    ports(&mut lab, &|all| drop(all.insert(two, second.clone())));
    assert!(a.reaches("10.2.0.3") && a.reaches("fd02::3"));
    assert!(route().contains("via 10.1.0.1 dev eth0"), "the lower rank keeps the route");
    assert_eq!(identity(), before, "the first interface is not touched");
    ports(&mut lab, &|all| all.get_mut(&two).unwrap().rank = 1);
    assert!(route().contains("via 10.2.0.1 dev eth1") && route().contains("via fd02::1 dev eth1"));
    assert_eq!(identity(), before);
    ports(&mut lab, &|all| drop(all.remove(&two)));
    assert!(a.try_sh("ip link show eth1").is_err());
    assert!(route().contains("via 10.1.0.1 dev eth0"), "the route follows: {}", route());
    assert_eq!(identity(), before);
    assert!(a.reaches("10.1.0.1") && a.reaches("fd01::1"));
    let report = ports(&mut lab, &|all| drop(all.remove(&one)));
    assert!(!report.executed.is_empty());
    assert!(a.try_sh("ip link show eth0").is_err());
    assert_eq!(
        a.sh("nft list ruleset").trim(),
        "",
        "attached to nothing, nothing of ours is inside"
    );
    lab.settle();
}

#[test]
fn administrators_bridge_is_used_but_not_changed() {
    const STATE: &str = "ip -d link show br0 | grep -v ether; ip addr show br0; ip rule";
    let mut lab = Lab::alone();
    let own = Bridge { owned: false, masquerade: false, ..bridge("br0") };
    let one = lab.local(1, ONE_V4, Kind::Bridge(own));
    let a = lab.join("a", &[(one, "eth0", &["10.1.0.2/24"], 0)]);
    let b = lab.join("b", &[(one, "eth0", &["10.1.0.3/24"], 0)]);
    let report = lab.nodes[0].look_fully();
    let troubled = report.troubled();
    assert_eq!(troubled.keys().collect::<Vec<_>>(), ["a", "b"]);
    assert!(troubled["a"].ends_with("link br0 not found"), "{}", troubled["a"]);
    lab.nodes[0].space.sh(
        "ip link add br0 type bridge mcast_snooping 1; ip link set br0 address 02:00:00:00:00:07 up; \
         ip addr add 10.1.0.1/24 dev br0",
    );
    let before = lab.nodes[0].space.sh(STATE);
    lab.settle();
    assert!(a.reaches("10.1.0.3") && a.reaches("10.1.0.1"));
    lab.nodes[0].space.serve_tcp("10.1.0.1:22", "host");
    assert!(a.tcp_passes("10.1.0.1:22"), "our rules do not apply to an administrator's bridge");
    assert_eq!(lab.nodes[0].space.sh("bridge link | grep -c 'master br0'").trim(), "2");
    lab.nodes[0].desired.sandboxes.remove("b");
    lab.settle();
    assert!(b.try_sh("ip link show eth0").is_err());
    lab.nodes[0].tear_down();
    assert!(a.try_sh("ip link show eth0").is_err());
    let plain = |text: String| text.replace("LOWER_UP", "").replace("state UP", "state DOWN");
    let after = plain(lab.nodes[0].space.sh(STATE));
    for word in ["mcast_snooping 1", "10.1.0.1/24"] {
        assert!(before.contains(word) && after.contains(word), "{word}: {after}");
    }
}

#[test]
fn administrators_bridge_masquerades_only_containers() {
    let mut lab = Lab::alone();
    lab.nodes[0]
        .space
        .sh("ip link add br0 type bridge; ip link set br0 up; ip addr add 10.1.0.1/24 dev br0");
    let own = Bridge { owned: false, ..bridge("br0") };
    let one = lab.local(1, ONE_V4, Kind::Bridge(own));
    let a = lab.join("a", &[(one, "eth0", &["10.1.0.2/24"], 0)]);
    lab.settle();
    // A machine of the administrator on the same bridge.
    let other = Space::new();
    lab.nodes[0].space.sh(&format!(
        "ip link add other0 type veth peer name eth0 netns {}; ip link set other0 master br0 up",
        other.path
    ));
    other.sh(
        "ip link set eth0 up; ip addr add 10.1.0.9/24 dev eth0; ip route add default via 10.1.0.1",
    );
    let outside = lab.outside();
    outside.sh("ip route add 10.1.0.0/24 via 192.0.2.1");
    assert_eq!(a.ask_tcp("192.0.2.9:80").unwrap(), "out 192.0.2.1");
    assert!(!other.tcp_passes("192.0.2.9:80"), "the host did not forward before");
    lab.nodes[0].desired.host.forward_all = true;
    lab.settle();
    assert_eq!(other.ask_tcp("192.0.2.9:80").unwrap(), "out 10.1.0.9");
}

#[test]
fn name_conflict_is_reported_for_the_sandboxes() {
    let mut lab = Lab::alone();
    lab.nodes[0].space.sh("ip link add weft0 type bridge");
    let one = lab.local(1, ONE, Kind::Bridge(bridge("weft0")));
    let _a = lab.join("a", &[(one, "eth0", &["10.1.0.2/24"], 0)]);
    let report = lab.nodes[0].look_fully();
    assert!(report.troubled()["a"].contains("weft0"), "{:?}", report.troubled());
    lab.nodes[0].space.sh("ip link show weft0; ip link del weft0");
    lab.settle();
}

#[test]
fn isolated_members_use_allowed_connections_only() {
    let mut lab = Lab::alone();
    let one = lab.local(1, ONE, Kind::Bridge(Bridge { icc: false, ..bridge("weft0") }));
    let a = lab.join("a", &[(one, "eth0", &["10.1.0.2/24", "fd01::2/64"], 0)]);
    let b = lab.join("b", &[(one, "eth0", &["10.1.0.3/24", "fd01::3/64"], 0)]);
    let c = lab.join("c", &[(one, "eth0", &["10.1.0.4/24", "fd01::4/64"], 0)]);
    lab.settle();
    for (space, name) in [(&a, "a"), (&b, "b"), (&c, "c")] {
        space.serve_tcp("[::]:80", name);
        space.serve_tcp("[::]:81", name);
        space.serve_udp("0.0.0.0:53", name);
    }
    let host = &lab.nodes[0].space;
    let closed = |when| {
        assert!(!a.tcp_passes("10.1.0.3:80") && !a.tcp_passes("[fd01::3]:80"), "{when}");
        assert!(!b.tcp_passes("10.1.0.2:80") && !b.pings("10.1.0.2"), "{when}");
        assert!(a.reaches("10.1.0.1") && b.reaches("fd01::1"), "the gateway, {when}");
        assert_eq!(host.ask_tcp("10.1.0.3:80").unwrap(), "b 10.1.0.1", "{when}");
    };
    closed("with the firewall");
    host.sh("nft flush ruleset");
    closed("with the firewall flushed");
    let opening = |from, to, protocol, port| Opening { from: ip(from), to: ip(to), protocol, port };
    change(&mut lab, one, |bridge| {
        bridge.openings = [
            opening("10.1.0.2", "10.1.0.3", Protocol::Tcp, 80),
            opening("10.1.0.2", "10.1.0.3", Protocol::Tcp, 82),
            opening("10.1.0.2", "10.1.0.3", Protocol::Udp, 53),
            opening("fd01::2", "fd01::3", Protocol::Tcp, 80),
        ]
        .into();
    });
    lab.settle();
    assert_eq!(a.ask_tcp("10.1.0.3:80").unwrap(), "b 10.1.0.2");
    assert_eq!(a.ask_tcp("[fd01::3]:80").unwrap(), "b fd01::2");
    assert_eq!(ask_udp(&a.udp("0.0.0.0:0"), "10.1.0.3:53").unwrap(), "b");
    assert!(!a.tcp_passes("10.1.0.3:81"), "another port");
    assert!(!b.tcp_passes("10.1.0.2:80"), "the other way");
    assert!(!c.tcp_passes("10.1.0.3:80") && !a.tcp_passes("10.1.0.4:80"), "other members");
    // Sends from an opened port, but to open a connection of its own.
    let connect = "import socket; socket.create_connection(('10.1.0.2', 81), 1, ('', 82))";
    let heard = b.sh(&format!("python3 -c \"{connect}\" 2>&1 || true"));
    assert!(heard.contains("timed out"), "{heard}");
}

#[test]
fn host_policy_is_respected() {
    let mut lab = Lab::alone();
    let one = lab.local(1, ONE, Kind::Bridge(bridge("weft0")));
    let two = lab.local(2, TWO, Kind::Bridge(bridge("br-000000000002")));
    let a = lab.join("a", &[(one, "eth0", &["10.1.0.2/24", "fd01::2/64"], 0)]);
    let b = lab.join("b", &[(two, "eth0", &["10.2.0.2/24", "fd02::2/64"], 0)]);
    lab.nodes[0].desired.host =
        HostPolicy { ip_forward: false, nftables: false, ..HostPolicy::default() };
    lab.nodes[0].space.sh("echo 0 > /proc/sys/net/ipv4/ip_forward");
    lab.settle();
    assert_eq!(lab.nodes[0].space.sh("nft list ruleset").trim(), "");
    assert_eq!(lab.nodes[0].space.sh("cat /proc/sys/net/ipv4/ip_forward").trim(), "0");
    assert!(a.reaches("10.1.0.1"));
    lab.nodes[0].desired.host.ip_forward = true;
    lab.settle();
    assert_eq!(lab.nodes[0].space.sh("cat /proc/sys/net/ipv4/ip_forward").trim(), "1");
    b.serve_tcp("10.2.0.2:80", "b");
    assert!(!a.tcp_passes("10.2.0.2:80"), "apart by structure");
    assert_eq!(lab.nodes[0].space.sh("nft list ruleset").trim(), "");
}

#[test]
fn local_network_is_adopted_after_restart_and_removed_by_teardown() {
    const STATE: &str = "ip -o link | sed 's/@.*//' | cut -d' ' -f2; ip rule; ip -6 rule; \
        ip -4 route show table all; nft list ruleset";
    let mut lab = Lab::alone();
    lab.nodes[0].space.sh("echo 1 > /proc/sys/net/ipv6/conf/all/forwarding");
    let before = lab.nodes[0].space.sh(STATE);
    let one = lab.local(1, ONE, Kind::Bridge(bridge("weft0")));
    let _a = lab.join("a", &[(one, "eth0", &["10.1.0.2/24", "fd01::2/64"], 0)]);
    lab.settle();
    let mut node = lab.nodes.remove(0).restart();
    let report = node.look_fully();
    let ops = texts(&report.executed);
    assert!(ops.is_empty(), "{ops:#?}");
    node.tear_down();
    assert_eq!(node.space.sh(STATE), before);
}
