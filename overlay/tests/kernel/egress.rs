//! External access, and connections from outside.

use super::lab::*;

const OTHER: u32 = VNI + 1;

#[test]
fn egress_is_masqueraded_and_internal_networks_have_none() {
    let mut lab = Lab::with_overlay(2, ONE);
    lab.network(OTHER, TWO, true);
    let a = lab.attach(0, "a", &[(VNI, &["10.1.0.2/24", "fd01::2/64"])]);
    let inside = lab.attach(0, "i", &[(OTHER, &["10.2.0.2/24", "fd02::2/64"])]);
    lab.settle();
    let outside = lab.outside();
    assert_eq!(a.ask_tcp("192.0.2.9:80").unwrap(), "out 192.0.2.1");
    assert_eq!(a.ask_tcp("[2001:db8::9]:80").unwrap(), "out 2001:db8::1");
    assert!(!inside.tcp_passes("192.0.2.9:80"));
    // Adding a default route inside the container does not help either.
    inside.sh("ip route add default via 10.2.0.1; ip -6 route add default via fd02::1");
    assert!(!inside.tcp_passes("192.0.2.9:80"));
    assert!(!inside.tcp_passes("[2001:db8::9]:80"));
    assert!(inside.reaches("10.2.0.1"), "its own gateway answers");
    // Nor does removing every firewall rule, although replies could be routed back.
    outside.sh("ip route add 10.2.0.0/24 via 192.0.2.1");
    lab.nodes[0].space.sh("nft flush ruleset");
    assert!(!inside.tcp_passes("192.0.2.9:80"));
}

#[test]
fn networks_are_isolated_even_without_nftables() {
    let mut lab = Lab::with_overlay(1, ONE);
    lab.network(OTHER, TWO, false);
    let a = lab.attach(0, "a", &[(VNI, &["10.1.0.2/24", "fd01::2/64"])]);
    let b = lab.attach(0, "b", &[(OTHER, &["10.2.0.2/24", "fd02::2/64"])]);
    lab.settle();
    b.serve_tcp("[::]:80", "b");
    let refused = |when| {
        for target in ["10.2.0.2:80", "[fd02::2]:80"] {
            assert!(!a.tcp_passes(target), "{target} {when}");
        }
    };
    assert!(a.reaches("10.1.0.1"));
    refused("with the firewall");
    lab.nodes[0].space.sh("nft flush ruleset");
    refused("with the firewall flushed");
    assert!(lab.nodes[0].space.tcp_passes("10.2.0.2:80"), "the host reaches its own");
}

#[test]
fn host_services_are_reachable_except_from_internal_networks() {
    let mut lab = Lab::with_overlay(1, ONE_V4);
    lab.network(OTHER, &[("10.2.0.0/24", "10.2.0.1")], true);
    let a = lab.attach(0, "a", &[(VNI, &["10.1.0.2/24"])]);
    let b = lab.attach(0, "b", &[(OTHER, &["10.2.0.2/24"])]);
    lab.settle();
    lab.nodes[0].space.serve_tcp("0.0.0.0:22", "host");
    for address in ["10.1.0.1:22", "192.0.2.1:22"] {
        assert_eq!(a.ask_tcp(address).unwrap(), "host 10.1.0.2");
    }
    assert!(b.reaches("10.2.0.1"));
    assert!(!b.tcp_passes("10.2.0.1:22"));
}

#[test]
fn lan_neighbour_does_not_reach_containers() {
    let mut lab = Lab::with_overlay(1, ONE);
    let a = lab.attach(0, "a", &[(VNI, &["10.1.0.2/24", "fd01::2/64"])]);
    lab.settle();
    a.serve_tcp("[::]:80", "a");
    let neighbour = plug(&lab.switch, 9);
    neighbour
        .sh("ip route add 10.1.0.0/24 via 192.0.2.1; ip -6 route add fd01::/64 via 2001:db8::1");
    assert!(neighbour.reaches("192.0.2.1"), "the neighbour reaches the node");
    assert!(!neighbour.tcp_passes("10.1.0.2:80"));
    assert!(!neighbour.tcp_passes("[fd01::2]:80"));
}

#[test]
fn vxlan_frames_from_outsiders_are_dropped() {
    let mut lab = Lab::with_overlay(2, ONE_V4);
    let a = lab.attach(0, "a", &[(VNI, &["10.1.0.2/24"])]);
    lab.settle();
    let count = || {
        let text = a.sh("cat /proc/thread-self/net/snmp | awk '/^Icmp:/ {print $10}' | tail -1");
        text.trim().parse::<u64>().unwrap()
    };
    // An outsider creates the same VXLAN and sends echo requests into it, without seeing replies.
    let forge = |space: &Space| {
        let mac = weft_overlay::mac_for([ip("10.1.0.2")]);
        space.sh(&format!(
            "ip link add x type vxlan id {VNI} remote 192.0.2.1 dstport 4789; \
             ip addr add 10.1.0.3/24 dev x; ip link set x address 02:42:0a:01:00:03 up; \
             ip neigh add 10.1.0.2 lladdr {mac} dev x"
        ));
        space.reaches("10.1.0.2");
    };
    let before = count();
    let stranger = plug(&lab.switch, 9);
    forge(&stranger);
    assert_eq!(count(), before, "a frame from an outsider arrived");
    // The same frame from a member's address arrives, which validates the test.
    let member = plug(&lab.switch, 10);
    member.sh("ip addr flush dev up0; ip addr add 192.0.2.2/24 dev up0");
    lab.switch.sh("ip link set p2 down");
    lab.nodes[0].space.sh("ip neigh flush dev up0");
    forge(&member);
    assert!(count() > before, "a member's frame did not arrive");
}

#[test]
fn container_cannot_spoof_addresses() {
    let mut lab = Lab::with_overlay(1, ONE);
    let a = lab.attach(0, "a", &[(VNI, &["10.1.0.2/24", "fd01::2/64"])]);
    let b = lab.attach(0, "b", &[(VNI, &["10.1.0.3/24", "fd01::3/64"])]);
    lab.settle();
    assert!(a.reaches("10.1.0.3") && a.reaches("fd01::3"));
    // TCP takes a shortcut through the guard. The receiver's chain sees frames with any tag.
    b.sh("nft 'table netdev seen { chain in { type filter hook ingress device eth0 priority 0; \
          tcp dport 1 counter; tcp dport 2 counter; tcp dport 3 counter; }; }'");
    for (port, tag, source) in [(1, "8100 000a", "02"), (2, "", "4d"), (3, "", "02")] {
        let frame = format!(
            "02420a010003 02420a010002 {tag} 0800 4500 0028 0000 0000 4006 0000 0a0100{source} \
             0a010003 0400 {port:04x} 00000000 00000000 5002 0100 0000 0000"
        );
        a.sh(&format!(
            "python3 -c \"import socket; socket.socket(socket.AF_PACKET, socket.SOCK_RAW)\
             .sendto(bytes.fromhex('{frame}'), ('eth0', 0))\""
        ));
    }
    assert!(a.reaches("10.1.0.3"));
    let seen = b.sh("nft list table netdev seen");
    for (port, packets) in [(1, 0), (2, 0), (3, 1)] {
        assert!(seen.contains(&format!("dport {port} counter packets {packets} ")), "{seen}");
    }
    a.sh("ip addr add 10.1.0.77/24 dev eth0; ip addr add fd01::77/64 dev eth0 nodad");
    assert!(
        a.try_sh("busybox ping -c1 -W1 -I 10.1.0.77 10.1.0.3").is_err(),
        "a foreign IPv4 source"
    );
    assert!(
        a.try_sh("busybox ping -6 -c1 -W1 -I fd01::77 fd01::3").is_err(),
        "a foreign IPv6 source"
    );
    assert!(!b.pings("10.1.0.77"), "ARP for a foreign address was answered");
    assert!(!b.pings("fd01::77"), "a solicitation for a foreign address was answered");
    a.sh("ip link set eth0 address 02:42:00:00:00:01");
    assert!(!a.pings("10.1.0.3"), "a foreign MAC");
}

#[test]
fn bridged_frames_pass_with_br_netfilter_on_and_off() {
    let mut lab = Lab::with_overlay(2, ONE);
    let a = lab.attach(0, "a", &[(VNI, &["10.1.0.2/24", "fd01::2/64"])]);
    let _b = lab.attach(0, "b", &[(VNI, &["10.1.0.3/24", "fd01::3/64"])]);
    let _c = lab.attach(1, "c", &[(VNI, &["10.1.0.4/24", "fd01::4/64"])]);
    lab.settle();
    let host = &lab.nodes[0].space;
    let path = "/proc/sys/net/bridge/bridge-nf-call-iptables";
    assert_eq!(host.sh(&format!("cat {path}")).trim(), "0", "no other firewall needs it");
    host.set_br_netfilter(1);
    for target in ["10.1.0.3", "fd01::3", "10.1.0.4", "fd01::4"] {
        assert!(a.reaches(target), "{target} with br_netfilter on");
    }
    // Another forward hook exists: the value is left as it is.
    host.sh("nft add table ip docker; nft add chain ip docker f '{ type filter hook forward priority 0; }'");
    lab.settle();
    assert_eq!(host.sh(&format!("cat {path}")).trim(), "1", "others need it");
}

#[test]
fn docker_forward_drop_accepts_our_packets_and_keeps_its_rules() {
    let mut lab = Lab::with_overlay(1, ONE_V4);
    let a = lab.attach(0, "a", &[(VNI, &["10.1.0.2/24"])]);
    let _b = lab.attach(0, "b", &[(VNI, &["10.1.0.3/24"])]);
    let _outside = lab.outside();
    let host = &lab.nodes[0].space;
    // The rules that Docker creates.
    host.sh(
        "iptables -N DOCKER-USER; iptables -A DOCKER-USER -j RETURN; iptables -P FORWARD DROP; \
         iptables -I FORWARD -j DOCKER-USER",
    );
    host.set_br_netfilter(1);
    let before = host.sh("iptables-save | grep -v '^#'");
    let report = lab.nodes[0].settle();
    assert!(!report.foreign_drop, "Docker offers a place");
    assert!(a.reaches("10.1.0.3"), "inside one bridge");
    assert_eq!(a.ask_tcp("192.0.2.9:80").unwrap(), "out 192.0.2.1");
    // Docker's own tool can still read and change its chain.
    host.sh("iptables -S DOCKER-USER; iptables -A DOCKER-USER -s 203.0.113.1 -j DROP");
    host.sh("iptables -D DOCKER-USER -s 203.0.113.1 -j DROP");
    // A restarted Docker flushes the chain.
    host.sh("iptables -F DOCKER-USER; iptables -A DOCKER-USER -j RETURN");
    assert!(!a.pings("192.0.2.9"), "without the rule Docker drops: the test can fail");
    lab.settle();
    assert!(a.reaches("192.0.2.9"));
    lab.nodes[0].tear_down();
    let after = lab.nodes[0].space.sh("iptables-save | grep -v '^#'");
    let plain = |text: &str| {
        text.lines().map(|l| l.split(" [").next().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(plain(&after), plain(&before));
}

#[test]
fn accept_rule_is_appended_to_a_dropping_iptables_forward_chain() {
    let mut lab = Lab::with_overlay(1, ONE_V4);
    let a = lab.attach(0, "a", &[(VNI, &["10.1.0.2/24"])]);
    let outside = lab.outside();
    outside.sh("ip addr add 192.0.2.8/32 dev lo");
    let host = &lab.nodes[0].space;
    let rules = "iptables-save | grep -v '^#' | sed 's/ \\[.*//'";
    host.sh("iptables -A FORWARD -d 192.0.2.8 -j DROP; iptables -P FORWARD DROP");
    let before = host.sh(rules);
    assert!(!a.pings("192.0.2.9"), "dropped by default: the test can fail");
    assert!(!lab.nodes[0].settle().foreign_drop, "there is a place");
    assert_eq!(a.ask_tcp("192.0.2.9:80").unwrap(), "out 192.0.2.1");
    assert!(!a.pings("192.0.2.8"), "what the administrator refuses stays refused");
    let host = &lab.nodes[0].space;
    let last = host.sh("nft list chain ip filter FORWARD | grep -v '^[ \t]*}' | tail -n 1");
    assert!(last.contains("comment \"weft\""), "{last}");
    // After a flush our rule is added again; it does not let outsiders in.
    host.sh("iptables -F FORWARD");
    assert!(!a.pings("192.0.2.9"));
    lab.settle();
    assert!(a.reaches("192.0.2.9"));
    let node = &mut lab.nodes[0];
    node.space.sh("iptables -A FORWARD -d 192.0.2.8 -j DROP");
    node.tear_down();
    assert_eq!(node.space.sh(rules), before);
}

#[test]
fn accept_rule_is_removed_when_iptables_no_longer_drops() {
    let lab = Lab::with_overlay(1, ONE_V4);
    let node = &lab.nodes[0];
    for (policy, ours) in [("DROP", 1), ("ACCEPT", 0)] {
        node.space.sh(&format!("iptables -P FORWARD {policy}"));
        node.settle();
        assert_eq!(node.space.sh("nft list table ip filter").matches("weft").count(), ours);
    }
}

#[test]
fn accept_rule_survives_saving_and_restoring() {
    let lab = Lab::with_overlay(1, ONE_V4);
    lab.nodes[0].space.sh("iptables -P FORWARD DROP");
    lab.settle();
    let node = &lab.nodes[0];
    for restore in [
        "saved=$(iptables-save); iptables -F FORWARD; echo \"$saved\" | iptables-restore",
        "saved=$(nft list table ip filter); nft flush table ip filter; echo \"$saved\" | nft -f -",
    ] {
        node.space.sh(restore);
        node.settle();
        let rules = node.space.sh("iptables-save | grep -e '-A FORWARD'");
        assert_eq!(rules.lines().count(), 1, "{restore}: {rules}");
        assert!(
            rules.contains("--mark 0x56001000/0x56001000") && rules.contains("weft"),
            "{rules}"
        );
    }
}

#[test]
fn dropping_firewall_without_exception_is_reported() {
    let lab = Lab::with_overlay(1, ONE_V4);
    // Packets have no mark yet at this priority.
    lab.nodes[0].space.sh("nft add table inet fw; \
         nft add chain inet fw f '{ type filter hook forward priority -50; policy drop; }'");
    assert!(lab.nodes[0].settle().foreign_drop);
    lab.nodes[0].space.sh("nft delete table inet fw");
    assert!(!lab.nodes[0].settle().foreign_drop);
}

#[test]
fn accept_rule_of_an_earlier_release_is_replaced() {
    let lab = Lab::with_overlay(1, ONE_V4);
    lab.nodes[0].space.sh("iptables -P FORWARD DROP; \
         iptables -A FORWARD -m mark --mark 0x800/0x800 -m comment --comment weft -j ACCEPT");
    lab.settle();
    let rules = lab.nodes[0].space.sh("iptables -S FORWARD");
    assert!(rules.matches("weft").count() == 1 && !rules.contains("0x800"), "{rules}");
}

/// Returns the number of packets that a rule in a sandbox has counted.
fn count(space: &Space, rule: &str) -> u64 {
    let text = space
        .sh(&format!("nft list table inet tally | grep -F '{rule}' | grep -o 'packets [0-9]*'"));
    text.trim().trim_start_matches("packets ").parse().unwrap()
}

#[test]
fn container_cannot_act_as_router_or_dhcp_server() {
    use nix::sys::socket::{
        AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, sendto, socket,
    };
    use std::os::fd::AsRawFd;
    let mut lab = Lab::with_overlay(1, ONE);
    let a = lab.attach(0, "a", &[(VNI, &["10.1.0.2/24", "fd01::2/64"])]);
    let b = lab.attach(0, "b", &[(VNI, &["10.1.0.3/24", "fd01::3/64"])]);
    lab.settle();
    b.sh("nft add table inet tally; \
         nft add chain inet tally c '{ type filter hook prerouting priority -400; }'; \
         nft add rule inet tally c icmpv6 type nd-router-advert counter; \
         nft add rule inet tally c icmpv6 type echo-request counter; \
         nft add rule inet tally c udp sport 67 counter; \
         nft add rule inet tally c udp sport 69 counter");
    a.run(|| {
        let raw =
            socket(AddressFamily::Inet6, SockType::Raw, SockFlag::empty(), SockProtocol::IcmpV6);
        let raw = raw.unwrap();
        let to: std::net::SocketAddrV6 = "[fd01::3]:0".parse().unwrap();
        for kind in [134u8, 128] {
            let mut packet = [0u8; 16];
            packet[0] = kind;
            let to = nix::sys::socket::SockaddrIn6::from(to);
            sendto(raw.as_raw_fd(), &packet, &to, MsgFlags::empty()).unwrap();
        }
        for port in [67, 69] {
            let udp = std::net::UdpSocket::bind(("0.0.0.0", port)).unwrap();
            udp.send_to(b"offer", "10.1.0.3:68").unwrap();
        }
    });
    // These two were sent last: once they have arrived, the others were dropped.
    let passed = || (count(&b, "icmpv6 type echo-request"), count(&b, "udp sport 69"));
    until("the test's own packets arrive", || passed() == (1, 1));
    assert_eq!(count(&b, "icmpv6 type nd-router-advert"), 0);
    assert_eq!(count(&b, "udp sport 67"), 0);
}

#[test]
fn mss_is_clamped_to_the_path_mtu() {
    let mut lab = Lab::with_overlay(1, ONE_V4);
    let a = lab.attach(0, "a", &[(VNI, &["10.1.0.2/24"])]);
    lab.settle();
    let outside = lab.outside();
    // A path MTU of 1300 bytes leaves 1260 for TCP's payload (RFC 9293, section 3.7.1).
    lab.nodes[0].space.sh("ip route add 192.0.2.9/32 dev up0 mtu 1300");
    outside.sh("nft add table inet tally; \
         nft add chain inet tally c '{ type filter hook prerouting priority -400; }'; \
         nft add rule inet tally c tcp flags syn tcp option maxseg size 1260 counter");
    assert_eq!(a.ask_tcp("192.0.2.9:80").unwrap(), "out 192.0.2.1");
    assert_eq!(count(&outside, "tcp option maxseg size 1260"), 1);
}
