//! Repair, restart and teardown.

use std::time::{Duration, Instant};

use weft_overlay::*;

use super::lab::*;

fn pair() -> (Lab, Space, Space) {
    let (mut lab, a, b) = Lab::pair(false);
    lab.set_vip("10.1.0.200", &["10.1.0.3"]);
    lab.nodes[0].desired.sandboxes.get_mut("a").unwrap().dns_port = Some(5353);
    lab.settle();
    (lab, a, b)
}

#[test]
fn manual_changes_are_reported_and_repaired() {
    let (lab, a, b) = pair();
    b.serve_tcp("10.1.0.3:80", "b");
    let node = &lab.nodes[0];
    let port = names::veth("a", NetworkKey::Vni(VNI));
    let in_host = [
        &format!("ip link del {port}"),
        &format!("ip link set {port} down"),
        &format!("ip link set {port} nomaster"),
        &format!("bridge link set dev {port} learning on"),
        &format!("bridge fdb del 02:42:0a:01:00:02 dev {port} master"),
        &format!("ip addr add 192.0.2.99/32 dev {port}"),
        "ip neigh replace 10.1.0.3 lladdr 02:00:00:00:00:01 dev wb010000",
        "ip neigh add 10.1.0.99 lladdr 02:00:00:00:00:01 dev wb010000",
        "ip link del wb010000",
        "ip link del wx010000",
        "ip addr del 169.254.93.38/32 dev wb010000",
        "ip route del 10.1.0.0/24 table 9339",
        "ip rule del priority 931",
        "nft flush set inet weft overlays",
        "echo 1 > /proc/sys/net/ipv4/conf/wb010000/rp_filter",
        "ip addr del fd01::1/64 dev wb010000",
        "bridge fdb del 02:42:0a:01:00:03 dev wx010000 dst 192.0.2.2 self",
        "bridge fdb del 02:42:0a:01:00:03 dev wx010000 master",
        "bridge fdb del 00:00:00:00:00:00 dev wx010000 dst 192.0.2.2 self",
        "ip neigh del 10.1.0.3 dev wb010000",
        "nft delete table inet weft",
        "nft delete table bridge weft",
        "nft flush chain inet weft forward",
        "nft insert rule inet weft forward accept",
        "nft flush set inet weft bridges",
        "nft delete element inet weft members4 '{ 192.0.2.2 }'",
        "ip rule del priority 933",
        "ip -6 rule del priority 933",
        "ip -6 route del prohibit fd01::/64 table 9338",
        "ip link set wb010000 down",
        "ip link set wx010000 nomaster",
        "ip link set wx010000 type bridge_slave learning on",
        "bridge fdb append 00:00:00:00:00:00 dev wx010000 dst 192.0.2.77 self",
    ];
    let in_sandbox = [
        "ip link del eth0",
        "ip link set eth0 down",
        "ip addr flush dev eth0",
        "ip route del default",
        "ip neigh del 10.1.0.1 dev eth0",
        "nft flush ruleset",
        "nft flush map inet weft only4",
        "nft flush map ip weft asked",
        "nft flush map ip weft answered",
        "nft flush chain ip weft names",
    ];
    let broken = in_host.iter().map(|command| (&node.space, command));
    for (space, command) in broken.chain(in_sandbox.iter().map(|command| (&a, command))) {
        absorb_echoes(node);
        let mut changes = node.reconciler.changed();
        space.sh(command);
        let start = Instant::now();
        let told = node.runtime.block_on(async {
            tokio::time::timeout(Duration::from_secs(1), changes.next()).await.is_ok()
        });
        assert!(told, "no notification after: {command}");
        let report = node.look_at_changes();
        assert!(report.is_settled(), "{command}: {:?}", texts(&report.failed));
        assert!(!report.executed.is_empty(), "nothing was repaired after: {command}");
        assert!(start.elapsed() < Duration::from_secs(1), "{command} took {:?}", start.elapsed());
        let left = texts(&node.look_fully().executed);
        assert!(left.is_empty(), "after {command}: {left:#?}");
    }
    assert_eq!(a.ask_tcp("10.1.0.200:80").unwrap(), "b 10.1.0.2");
    assert!(a.reaches("fd01::3"));
}

#[test]
fn members_come_and_go_without_a_look_at_the_host() {
    let (mut lab, a, _b) = pair();
    let apply = |lab: &Lab| {
        let reads = lab.nodes.iter().filter(|node| {
            let reports = [node.look_at_changes(), absorb_echoes(node), node.look_fully()];
            assert!(reports[0].is_settled() && !reports[0].executed.is_empty(), "{:?}", reports[0]);
            assert_eq!([1, 2].map(|at| texts(&reports[at].executed)).concat(), [""; 0]);
            reports[0].read_host || reports[1].read_host
        });
        reads.count()
    };
    // In the first seconds, the hosts' own links still get their carriers and addresses.
    let stayed_partial = (4..12).any(|host| {
        let before = Vec::from_iter(lab.nodes.iter().map(|node| node.desired.clone()));
        let address = format!("10.1.0.{host}");
        let c = lab.attach(1, "c", &[(VNI, &[&format!("{address}/24"), "fd01::4/64"])]);
        lab.set_vip("10.1.0.200", &[&address]);
        let reads = apply(&lab);
        c.serve_tcp(&format!("{address}:80"), "c");
        assert_eq!(a.ask_tcp("10.1.0.200:80").unwrap(), "c 10.1.0.2");
        lab.nodes.iter_mut().zip(before).for_each(|(node, desired)| node.desired = desired);
        reads + apply(&lab) == 0
    });
    assert!(stayed_partial);
}

/// Reconciles when the notifications about earlier changes have ended.
fn absorb_echoes(node: &Node) -> Report {
    node.runtime.block_on(async {
        let mut changes = node.reconciler.changed();
        // Waits for pending notifications, then expects none.
        let quiet = Duration::from_millis(150);
        let mut told = 0;
        while tokio::time::timeout(quiet, changes.next()).await.is_ok() {
            told += 1;
            assert!(told < 20, "the kernel never becomes quiet");
        }
    });
    node.look_at_changes()
}

#[test]
fn existing_objects_are_adopted_after_restart() {
    let (mut lab, a, _b) = pair();
    let node = lab.nodes.remove(0).restart();
    for completeness in [Completeness::Partial, Completeness::Complete] {
        let report = node.look(completeness, Scope::Changed([].into()));
        let ops = texts(&report.executed);
        assert!(report.is_settled() && ops.is_empty(), "{ops:#?} {:?}", report.unreachable);
    }
    assert!(a.reaches("10.1.0.3"));
}

#[test]
fn routes_rules_and_neighbours_of_others_on_our_links_are_kept() {
    let (lab, a, _b) = pair();
    let node = &lab.nodes[0];
    node.space.sh("ip route add 198.51.100.0/24 dev wb010000 table 9339; \
         ip route add 203.0.113.0/24 dev wb010000 protocol 219 table 7; \
         ip neigh add 10.1.0.77 lladdr 02:00:00:00:00:77 dev wb010000 nud stale");
    a.sh(
        "ip route add 198.51.100.0/24 via 10.1.0.9; ip rule add priority 7 lookup 7 protocol 219; \
         ip route add 203.0.113.0/24 dev eth0 protocol 219 table 7; \
         ip neigh add 10.1.0.9 lladdr 02:00:00:00:00:09 dev eth0",
    );
    let report = node.look_fully();
    assert!(report.is_settled() && report.executed.is_empty(), "{report:#?}");
}

#[test]
fn incomplete_state_removes_nothing() {
    let (mut lab, a, _b) = pair();
    let node = &mut lab.nodes[0];
    let known = std::mem::take(&mut node.desired);
    node.desired.underlay = known.underlay.clone();
    let report = node.look(Completeness::Partial, Scope::Full);
    let ops = texts(&report.executed);
    assert!(ops.is_empty(), "{ops:#?}");
    assert!(a.reaches("10.1.0.3"));
}

/// Lists all objects, except those that the kernel adds itself after checking a link-local address.
const STATE: &str = "ip -o link | sed 's/@.*//' | cut -d' ' -f2; ip rule; ip -6 rule; \
    ip -4 route show table all; ip -6 route show table all | grep -v -e multicast -e anycast -e fe80; \
    nft list ruleset; bridge fdb | grep -v -e 33:33 -e 01:00:5e";

#[test]
fn teardown_restores_the_namespace() {
    let mut lab = Lab::new(2, false);
    let host = &lab.nodes[0].space;
    // Objects of others, some with names like ours.
    host.sh(
        "echo 1 > /proc/sys/net/ipv6/conf/all/forwarding; ip link add wb0 type bridge; ip link add wbcafe00 type bridge; ip link set wb0 up; \
         ip addr add 172.31.0.1/24 dev wb0; ip rule add priority 933 from 203.0.113.1 lookup 9338; \
         ip route add prohibit 198.51.100.0/24 table 9338; nft add table inet other; \
         nft add chain inet other c '{ type filter hook forward priority 5; }'; \
         ip neigh add 172.31.0.2 lladdr 02:00:00:00:00:09 dev wb0",
    );
    let before = host.sh(STATE);
    lab.network(VNI, ONE, false);
    let a = lab.attach(0, "a", &[(VNI, &["10.1.0.2/24", "fd01::2/64"])]);
    lab.settle();
    assert_ne!(lab.nodes[0].space.sh(STATE), before);
    let node = &mut lab.nodes[0];
    node.tear_down();
    assert_eq!(node.space.sh(STATE), before);
    assert_eq!(a.sh("nft list ruleset").trim(), "");
    assert!(a.try_sh("ip link show eth0").is_err());
}

#[test]
fn missing_or_invalid_sandbox_does_not_affect_others() {
    let (mut lab, a, _b) = pair();
    let node = &mut lab.nodes[0];
    let namespaces = [
        ("gone", "/proc/0/ns/net".to_owned()),
        ("file", "/etc/hostname".to_owned()),
        ("kind", "/proc/self/ns/uts".to_owned()),
        ("host", node.space.path.clone()),
    ];
    for (last, (key, path)) in (10..).zip(namespaces) {
        let net: ipnet::IpNet = format!("10.1.0.{last}/24").parse().unwrap();
        let mut sandbox = node.desired.sandboxes["a"].clone();
        sandbox.netns = NetnsRef(path.into());
        let port = sandbox.attachments.get_mut(&NetworkKey::Vni(VNI)).unwrap();
        (port.mac, port.addresses) = (mac_for([net.addr()]), vec![net]);
        node.desired.sandboxes.insert(key.into(), sandbox);
    }
    a.sh("ip addr flush dev eth0");
    let report = node.look_fully();
    let unreachable: Vec<_> = report.unreachable.keys().flatten().cloned().collect();
    assert_eq!(unreachable, ["file", "gone", "host", "kind"]);
    assert!(report.failed.is_empty(), "{:?}", report.failed);
    assert!(a.reaches("10.1.0.3"));
}

#[test]
fn ipv6_only_underlay() {
    let mut lab = Lab::new(2, true);
    lab.network(VNI, &[("fd01::/64", "fd01::1")], false);
    let a = lab.attach(0, "a", &[(VNI, &["fd01::2/64"])]);
    let b = lab.attach(1, "b", &[(VNI, &["fd01::3/64"])]);
    lab.settle();
    assert!(a.reaches("fd01::3") && a.reaches("fd01::1"));
    b.serve_tcp("[fd01::3]:80", "b");
    assert_eq!(a.ask_tcp("[fd01::3]:80").unwrap(), "b fd01::2");
    assert!(a.sh("ip link show eth0").contains("mtu 1430"));
}

/// Weft does not state their size, and relies on the kernel's default.
#[test]
fn sets_that_packets_fill_have_a_limit() {
    let (lab, sandbox, _) = pair();
    for space in [&lab.nodes[0].space, &sandbox] {
        let listing = space.sh("nft list sets");
        let dynamic = Vec::from_iter(listing.split("set ").filter(|set| set.contains("dynamic")));
        assert!(!dynamic.is_empty(), "{listing}");
        for set in dynamic {
            assert!(set.contains("size "), "{set}");
        }
    }
}
