//! Unusual hosts: the address on the loopback device, IPv6 disabled, conflicting devices of others.

use weft_overlay::*;

use super::lab::*;

#[test]
fn mtu_follows_the_path_to_the_other_nodes() {
    let mut lab = Lab::new(2, false);
    for (index, node) in lab.nodes.iter_mut().enumerate() {
        let (own, other) = (index + 1, 2 - index);
        // Like a host that announces its address by BGP.
        node.space.sh(&format!(
            "ip addr add 198.51.100.{own}/32 dev lo; ip route add 198.51.100.{other} via 192.0.2.{other}"
        ));
        let underlay = node.desired.underlay.as_mut().unwrap();
        underlay.vtep = ip(&format!("198.51.100.{own}"));
        underlay.members = [1, 2].map(|n| ip(&format!("198.51.100.{n}"))).into();
    }
    lab.network(VNI, ONE, false);
    let a = lab.attach(0, "a", &[(VNI, &["10.1.0.2/24", "fd01::2/64"])]);
    let _b = lab.attach(1, "b", &[(VNI, &["10.1.0.3/24", "fd01::3/64"])]);
    lab.settle();
    assert!(a.reaches("10.1.0.3"));
    let mtu = || a.sh("ip -o link show eth0 | grep -o 'mtu [0-9]*'").trim().to_owned();
    assert_eq!(mtu(), "mtu 1450");
    lab.nodes[0].space.sh("ip route change 198.51.100.2 via 192.0.2.2 mtu 1400");
    lab.settle();
    assert_eq!(mtu(), "mtu 1350");
    // A VPN on the path.
    lab.nodes[0].space.sh(
        "ip link add link up0 name vpn0 mtu 1420 type macvlan; ip addr add 192.0.2.101/32 dev vpn0; \
         ip link set vpn0 up; ip route replace 198.51.100.2 dev vpn0",
    );
    lab.settle();
    assert_eq!(mtu(), "mtu 1370");
}

#[test]
fn ipv6_is_enabled_if_new_devices_have_it_disabled() {
    const OFF: &str =
        "sysctl -qw net.ipv6.conf.all.disable_ipv6=1 net.ipv6.conf.default.disable_ipv6=1";
    let mut lab = Lab::new(2, false);
    lab.nodes.iter().for_each(|node| drop(node.space.sh(OFF)));
    lab.network(VNI, ONE, false);
    let own = lab.local(1, &[("fd02::/64", "fd02::1")], Kind::Bridge(bridge("br-own")));
    let a = lab.attach(0, "a", &[(VNI, &["10.1.0.2/24", "fd01::2/64"])]);
    let b = lab.attach(1, "b", &[(VNI, &["10.1.0.3/24", "fd01::3/64"])]);
    let c = lab.join("c", &[(own, "eth0", &["fd02::2/64"], 0)]);
    [&a, &b, &c].iter().for_each(|space| drop(space.sh(OFF)));
    lab.settle();
    assert!(a.reaches("fd01::3") && b.reaches("fd01::1") && c.reaches("fd02::1"));
    assert!(a.reaches("::1"), "programs in a container listen on its loopback device");
}

#[test]
fn conflicting_device_is_named() {
    let (lab, a, b) = Lab::pair(false);
    let host = &lab.nodes[0];
    let trouble = |device: &str| {
        let report = host.look_fully();
        let troubled = report.troubled();
        let why = troubled.get("a").expect("the container cannot be attached");
        assert!(why.contains(&format!("ip link del {device}")), "{why}");
    };
    host.space.sh("ip link add leftover type vxlan id 65536 dstport 4789 dev up0");
    trouble("leftover");
    host.space.sh(
        "ip link del leftover; ip link del wb010000; ip link add wb010000 link up0 type macvlan",
    );
    trouble("wb010000");
    host.space.sh("ip link del wb010000");
    lab.settle();
    assert!(a.reaches("10.1.0.3") && b.reaches("fd01::2"));
}
