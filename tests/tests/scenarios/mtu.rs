//! Paths between nodes that silently drop large packets.

use std::time::Duration;

use weft_tests::{Lab, eventually};

use crate::publish::{connect, weft, words};

/// Three intervals of probes on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);
/// Path MTU of hosts 2 to 6.
const PATHS: [u32; 5] = [9000, 1500, 1400, 1296, 1280];

/// Rules for the switch that count UDP packets other than those of WireGuard.
const WITNESS: &str = "add table bridge witness; \
    add chain bridge witness seen { type filter hook prerouting priority 0; }; \
    add rule bridge witness seen udp dport != 51820-51851 counter";

/// Limits the packets from and to a host. The switch sends no ICMP. With br_netfilter it
/// fragments those to the host that allow it, so the tunnel's path is narrow in one direction only.
fn narrow(lab: &Lab, n: usize, mtu: u32) {
    lab.outside(&format!("ip link set v{n} mtu {mtu}")).ok();
}

/// Waits until new connections from host 1 use most of the path and no more, and sends a megabyte.
fn transfers(lab: &Lab, service: &str, n: usize, room: u32) {
    let client = lab.host(1).container(service).pid().expect("a process") as u32;
    let to = lab.host(n).container(service).address(service).expect("an address");
    let mut connection = eventually("the MSS fits the path", PATIENCE, || {
        let connection = connect(client, &format!("{to}:80"));
        // IPv4, TCP and its timestamps.
        let packet = connection.mss() + 52;
        let fits = (room - 100..=room).contains(&packet);
        if fits { Ok(connection) } else { Err(format!("{service} on n{n}: {packet} of {room}")) }
    });
    connection.echo(&"x".repeat(1 << 20)).expect("a megabyte comes back");
}

/// Removes a service, and the ingress network that was created for it.
fn remove(lab: &Lab, service: &str, ingress: &str) {
    weft(lab, &format!("service rm {service}")).ok();
    let removed = || weft(lab, &format!("network rm {ingress}")).text();
    eventually("the network is unused", PATIENCE, removed);
}

#[test]
#[ignore = "soak: takes over half a minute"]
fn tcp_follows_the_mtu_of_each_path() {
    let lab = Lab::new("mtu", 1 + PATHS.len());
    for (n, mtu) in (1..).zip([9000].into_iter().chain(PATHS)) {
        lab.host(n).sh("ip link set eth0 mtu 9000").ok();
        narrow(&lab, n, mtu);
        lab.host(n).start();
    }
    lab.found(1, PATHS.len());
    let check = |name: &str, options: &str, flags: &str, overhead: u32| {
        weft(&lab, &format!("network create -d overlay {options} {name}")).ok();
        lab.serve(name, &words(&format!("--mode global --network {name} {flags}")));
        (2..).zip(PATHS).for_each(|(n, mtu)| transfers(&lab, name, n, mtu - overhead));
    };
    lab.outside(&format!("nft '{WITNESS}'")).ok();
    // Host 1 has no task, and so shares only the encrypted ingress network with host 6.
    weft(&lab, "network create -d overlay -o encrypted vault").ok();
    lab.serve("safe", &words("--constraint node.hostname==n6 --network vault -p 8081:80"));
    for to in ["10.99.0.1:8081", "[fd99::1]:8081"] {
        let mut connection = eventually("the MSS fits the path", PATIENCE, || {
            let connection = connect(lab.outside_pid(), to);
            if connection.mss() <= 1090 { Ok(connection) } else { Err(to.to_owned()) }
        });
        connection.echo(&"x".repeat(1 << 20)).expect("a megabyte comes back");
    }
    remove(&lab, "safe", "ingress-encrypted");
    check("sealed", "-o encrypted", "", 110);
    let seen = lab.outside("nft list table bridge witness").ok();
    assert!(seen.contains("packets 0 "), "packets in the clear: {seen}");
    // A new daemon keeps the limits from its first reconciliation on.
    let limits =
        || lab.host(1).sh("nft list map bridge weft narrow").ok().matches("02:42:").count();
    let before = limits();
    lab.host(1).restart();
    lab.nodes_ready(1 + PATHS.len());
    assert_eq!(limits(), before);

    check("plain", "", "--constraint node.labels.only!=sealed", 50);
    (2..).zip(PATHS).for_each(|(n, mtu)| transfers(&lab, "sealed", n, mtu - 110));
    lab.serve("edge", &words("--constraint node.hostname==n6 -p 8080:80"));
    for to in ["10.99.0.1:8080", "[fd99::1]:8080"] {
        eventually("a megabyte passes through a published port", PATIENCE, || {
            let echoed = connect(lab.outside_pid(), to).echo(&"x".repeat(1 << 20));
            echoed.map_err(|error| format!("{to}: {error}"))
        });
    }
    // Host 3 is left with the encrypted network alone.
    remove(&lab, "edge", "ingress");
    weft(&lab, "node update --label-add only=sealed n3").ok();
    narrow(&lab, 3, 1280);
    narrow(&lab, 2, 1400);
    narrow(&lab, 6, 9000);
    transfers(&lab, "plain", 6, 8950);
    transfers(&lab, "plain", 2, 1350);
    transfers(&lab, "sealed", 3, 1170);
}

/// Tailscale and NetBird create such devices.
#[test]
fn networks_fit_devices_of_1280_bytes() {
    let lab = Lab::new("mtu-1280", 2);
    for host in lab.hosts() {
        host.sh("ip link set eth0 mtu 1280").ok();
        host.start();
    }
    lab.found(1, 1);
    let check = |name: &str, options: &str, mtu: u32| {
        weft(&lab, &format!("network create -d overlay {options} {name}")).ok();
        let clients = lab.clients(name);
        assert_eq!(clients[0].sh("cat /sys/class/net/eth0/mtu").ok(), mtu.to_string());
        let to = clients[1].address(name).expect("an address");
        let ping = format!("ping -c 1 -W 1 -s {} {to}", mtu - 28);
        eventually("the largest packet arrives", PATIENCE, || clients[0].sh(&ping).text());
    };
    let doctor = || eventually("no problem", PATIENCE, || weft(&lab, "doctor").text());
    check("plain", "", 1230);
    check("sealed", "-o encrypted", 1166);
    // The column is FragCreates.
    let counters = lab.host(1).sh("busybox awk '/^Ip: [0-9]/ { print $20 }' /proc/net/snmp").ok();
    assert_eq!(counters, "0", "fragments were created");
    assert!(!doctor().contains("fragments"));
    check("dual", "--ipv6", 1280);
    let report = doctor();
    assert!(report.contains("large packets of dual pass eth0 in fragments"), "{report}");
}
