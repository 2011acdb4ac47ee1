//! Cases in which a host without routes to its overlays could go wrong.

use std::net::UdpSocket;

use nix::errno::Errno;
use weft_tests::{TIMEOUT, eventually, inside};

use super::site::Site;

/// Sends a datagram from the namespace of a process, and returns the error that comes back.
fn error_for(pid: u32, target: &str, size: usize) -> Option<Errno> {
    let socket = inside(pid, || UdpSocket::bind("0.0.0.0:0")).expect("a socket");
    socket.connect(target).expect("a route");
    socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    socket.send(&vec![0; size]).expect("the datagram fits the member's own link");
    socket.recv(&mut [0]).err()?.raw_os_error().map(Errno::from_raw)
}

#[test]
fn members_get_the_hosts_errors_and_cannot_send_it_frames_of_overlays() {
    let site = Site::new("members", &[]);
    site.deploy("10.99.0.1");
    let n1 = site.host("n1");
    let pid = n1.container("shop_local").pid().expect("the task runs") as u32;

    n1.sh("ip route add 192.0.2.0/24 via 10.99.0.254 mtu 1280").ok();
    assert_eq!(error_for(pid, "192.0.2.1:7", 1400), Some(Errno::EMSGSIZE));
    n1.sh("nft add rule inet weft weft-user iifname @bridges udp dport 9 reject").ok();
    assert_eq!(error_for(pid, "192.0.2.1:9", 1), Some(Errno::ECONNREFUSED));

    n1.sh("nft 'add table ip seen; add chain ip seen i { type filter hook input priority 10; }
           add rule ip seen i ip saddr 10.0.0.0/24 udp dport 4789 counter'")
        .ok();
    let ours = n1.sh(r"ip -d -o link show type vxlan | sed 's/.* vxlan id \([0-9]*\).*/\1/'").ok();
    let ours: Vec<u32> = ours.lines().map(|vni| vni.parse().expect("a number")).collect();
    assert!(!ours.is_empty());
    let socket = inside(pid, || UdpSocket::bind("0.0.0.0:0")).expect("a socket");
    // The last frame is one of another program, and shows that the others would have arrived.
    for vni in ours.into_iter().chain([42]) {
        let frame = [&[8_u8, 0, 0, 0][..], &(vni << 8).to_be_bytes(), &[0; 60]].concat();
        socket.send_to(&frame, "10.0.0.1:4789").expect("a route");
    }
    eventually("only the last frame arrives", TIMEOUT, || {
        let table = n1.sh("nft list table ip seen").ok();
        if table.contains("packets 1 ") { Ok(()) } else { Err(table) }
    });
}

#[test]
fn host_does_not_join_a_network_that_would_hide_a_node() {
    let site = Site::new("hidden", &[]);
    site.behind_router("n2", "10.0.0", &[6]);
    let (n1, n2) = (site.host("n1"), site.host("n2"));
    n1.start();
    n2.start();
    n1.cli("cluster init --advertise-addr 10.99.0.1").ok();
    let create = ["network", "create", "-d", "overlay", "--attachable"];
    n1.weft(&[&create[..], &["--subnet", "10.0.0.0/24", "lab"]].concat()).ok();
    n2.weft(&["cluster", "join", "--token", &site.lab.token("worker"), "10.99.0.1"]).ok();
    let refused = n1.cli("network expose lab");
    assert!(refused.code != 0 && refused.stderr.contains("contains 10.0.0.6"), "{refused}");
    site.shows("afterwards", &[("n1", "10.0.0.6", "n2 10.99.0.1")]);
}

#[test]
fn reset_restores_the_parameters_that_changed_with_forwarding() {
    let site = Site::new("parameters", &[]);
    let n1 = site.host("n1");
    let read = || {
        n1.sh("cd /proc/sys/net; grep . ipv?/conf/all/forwarding ipv4/conf/all/accept_redirects \
               ipv6/conf/default/accept_ra ipv6/conf/eth0/accept_ra")
            .ok()
    };
    n1.sh("cd /proc/sys/net/ipv6/conf; echo 0 >all/forwarding; echo 1 >eth0/accept_ra").ok();
    let before = read();
    n1.start();
    n1.cli("network create --ipv6 --subnet fd00:6::/64 six").ok();
    let keeps_its_routes = || {
        let now = read();
        if now.contains("eth0/accept_ra:2") { Ok(()) } else { Err(now) }
    };
    eventually("IPv6 is forwarded", TIMEOUT, keeps_its_routes);
    n1.sh("echo 1 >/proc/sys/net/ipv6/conf/eth0/accept_ra").ok();
    n1.cli("network create another").ok();
    eventually("the parameter is repaired", TIMEOUT, keeps_its_routes);
    n1.stop();
    let state = n1.state_dir().display().to_string();
    n1.weft(&["system", "reset", "--force", "--state-dir", &state]).ok();
    assert_eq!(read(), before);
}

#[test]
fn docker_that_starts_later_has_only_its_published_ports_open() {
    let site = Site::new("later", &["desk", "whale"]);
    let n1 = site.host("n1");
    n1.start();
    eventually("forwarding is on", TIMEOUT, || {
        n1.sh("grep 1 /proc/sys/net/ipv4/ip_forward").text()
    });
    site.behind_n1("whale", "172.30.0", "docker0", true);
    n1.sh(
        "nft 'add table ip other; add chain ip other p { type nat hook prerouting priority -100; }
           add rule ip other p tcp dport 9000 dnat to 172.30.0.5:7000'",
    )
    .ok();
    site.host("desk").sh("ip route add 172.30.0.0/24 via 10.99.0.1").ok();
    site.shows(
        "only the published port is open",
        &[
            ("whale", "10.99.0.3", "desk 172.30.0.5"),
            ("desk", "10.99.0.1:9000", "whale 10.99.0.3"),
            ("desk", "172.30.0.5", "-"),
        ],
    );
}
