//! Weft changes nothing for the other traffic of hosts that are shaped like real ones.

mod edges;
mod site;

use std::{
    io::{Read as _, Write as _},
    net::{TcpListener, TcpStream},
};

use site::{PORT, Row, Site};
use weft_tests::{Container, TIMEOUT, eventually, inside};

/// Checks that a container gets this answer over TCP and UDP.
#[track_caller]
fn hears(container: &Container<'_>, target: &str, port: u16, expected: &str) {
    for ask in [Container::tcp, Container::udp] {
        eventually(&format!("{target} answers {expected}"), TIMEOUT, || {
            let said = ask(container, target, port)?;
            if said.starts_with(expected) { Ok(()) } else { Err(said) }
        });
    }
}

#[test]
#[ignore = "soak: a further case"]
fn machines_with_the_addresses_of_an_overlay_stay_reachable() {
    let site = Site::new("aws", &["db", "peer"]);
    site.host("n1")
        .sh("nft 'add table ip strict; add chain ip strict p { type filter hook prerouting priority -140; }
             add rule ip strict p iifname != eth0 fib saddr . mark . iif oif missing drop'")
        .ok();
    site.behind_router("peer", "172.17.0", &[2]);
    // The gateway, the virtual addresses and the tasks of the overlay have the same addresses.
    site.behind_router("db", "10.0.0", &[3, 1, 2, 4, 5, 6, 7]);
    let table: &[Row] = &[
        ("db", "10.99.0.1", "n1 10.0.0.3"),
        ("db", "10.99.0.2", "n2 10.0.0.3"),
        ("n1", "10.0.0.1", "db 10.99.0.1"),
        ("n1", "10.0.0.2", "db 10.99.0.1"),
        ("n1", "10.0.0.3", "db 10.99.0.1"),
        ("n1", "10.0.0.4", "db 10.99.0.1"),
        ("n2", "10.0.0.5", "db 10.99.0.2"),
        ("n2", "10.0.0.6", "db 10.99.0.2"),
        ("n1", "10.0.0.4:80", "-"),
        ("n1", "172.17.0.2", "peer 10.99.0.1"),
        ("peer", "10.99.0.1", "n1 172.17.0.2"),
    ];
    site.shows("before", table);
    site.deploy("10.99.0.1");
    site.shows("afterwards", table);

    let db = site.host("db");
    for source in 1..=7 {
        db.sh(&format!("ip route replace default via 10.0.0.254 src 10.0.0.{source}")).ok();
        site.shows(
            &format!("published ports answer 10.0.0.{source}"),
            &[
                ("db", "10.99.0.1", "n1 *"),
                ("db", "10.99.0.1:8080", "web *"),
                ("db", "10.99.0.2:8080", "web *"),
                ("db", "10.99.0.1:8081", "local *"),
            ],
        );
        let said = db.run(&[&site.lab.peer(), "udp", "10.99.0.1", "8080", "1"]).ok();
        assert!(said.starts_with("web "), "UDP from 10.0.0.{source}: {said}");
    }
    // In the machine's own, larger subnet, the overlay's broadcast address is an ordinary one.
    let route = "ip route replace default via 10.0.0.254 src 10.0.0.255";
    db.sh("ip address flush dev eth0; ip address add 10.0.0.255/16 dev eth0").ok();
    db.sh(&format!("ip address add 10.0.0.7/16 dev eth0; {route}")).ok();
    site.lab.outside("ip address flush dev v3 && ip address add 10.0.0.254/16 dev v3").ok();
    site.shows("at the broadcast address", &[("db", "10.99.0.1:8080", "web *")]);
    db.sh("ip route replace default via 10.0.0.254 src 10.0.0.7").ok();
    site.shows(
        "other clients keep their address",
        &[
            ("n2", "10.99.0.1:8081", "local 10.99.0.2"),
            ("n1", "10.99.0.1:8081", "local 10.99.0.1"),
            ("n1", "10.99.0.2:8080", "web 10.99.0.1"),
        ],
    );

    let (local, apart) =
        (site.host("n1").container("shop_local"), site.host("n1").container("shop_apart"));
    let own = local.address("shop_old").expect("an address");
    hears(&local, "10.99.0.2", PORT, "n2 10.99.0.1");
    hears(&local, "10.0.0.1", PORT, &format!("n1 {own}"));
    hears(&local, "10.0.0.1", 8080, "web ");
    local.eventually("its own port answers", 30, |it| it.tcp("10.99.0.1", 8081));
    local.pings("10.0.0.1");
    hears(&apart, "10.0.0.7", PORT, "db 10.99.0.1");
    hears(&apart, "172.17.0.2", PORT, "peer 10.99.0.1");
    assert!(apart.tcp(&own, 80).is_err(), "another network is reachable");
}

#[test]
#[ignore = "soak: a further case"]
fn nodes_with_one_route_for_the_whole_private_range_stay_together() {
    let site = Site::new("hetzner", &["db"]);
    for (name, address) in [("n1", "10.0.1.2"), ("n2", "10.0.1.3"), ("db", "10.0.0.5")] {
        let device = site.unplug(name);
        let router = format!("ip address add 10.0.9.1/32 dev {device}");
        site.lab.outside(&format!("{router} && ip route add {address} dev {device}")).ok();
        let routes = "ip route add 10.0.9.1 dev eth0; ip route add 10.0.0.0/8 via 10.0.9.1";
        site.host(name).sh(&format!("ip address add {address}/32 dev eth0; {routes}")).ok();
    }
    let table: &[Row] = &[
        ("n1", "10.0.1.3", "n2 10.0.1.2"),
        ("n2", "10.0.0.5", "db 10.0.1.3"),
        ("db", "10.0.1.2", "n1 10.0.0.5"),
    ];
    site.shows("before", table);
    site.deploy("10.0.1.2");
    site.shows("afterwards", table);
    site.shows("ports are published", &[("db", "10.0.1.2:8080", "web *")]);
    site.lab.nodes_ready(2);

    // The host has no default route, and so no route to this task's subnet.
    let apart = site.host("n1").container("shop_apart");
    assert!(apart.address("shop_default").expect("an address").starts_with("198.18.0."));
    hears(&apart, "10.0.0.5", PORT, "db 10.0.1.2");
    assert!(apart.tcp("10.0.1.2", PORT).is_ok_and(|said| said.starts_with("n1 198.18.0.")));
    hears(&apart, "web", 80, "web ");
}

#[test]
fn host_with_a_vpn_does_not_become_a_router() {
    let site = Site::new("office", &["desk", "vpn", "pod"]);
    site.behind_n1("vpn", "172.30.0", "tun0", false);
    site.host("desk").sh("ip route add 172.30.0.0/24 via 10.99.0.1").ok();
    let table: &[Row] = &[
        ("n1", "172.30.0.5", "vpn 172.30.0.254"),
        ("vpn", "172.30.0.254", "n1 172.30.0.5"),
        ("desk", "10.99.0.1", "n1 10.99.0.3"),
        ("desk", "172.30.0.5", "-"),
        ("vpn", "10.99.0.3", "-"),
    ];
    site.shows("before", table);
    site.deploy("10.99.0.1");
    site.shows("afterwards", table);
    let n1 = site.host("n1");
    let report = n1.weft(&["doctor"]).stdout;
    assert!(report.contains("forwarding: on, for containers only"), "{report}");
    n1.kill9();
    n1.sh("nft flush ruleset").ok();
    n1.start();
    site.shows("after a restart", &[table, &[("vpn", "172.30.0.254:8080", "web *")]].concat());

    // As wg-quick routes everything through a tunnel: its rules go before all others.
    n1.sh(
        "ip route add default via 172.30.0.5 table 51820; ip rule add not fwmark 51820 table 51820
           ip rule add table main suppress_prefixlength 0",
    )
    .ok();
    hears(&n1.container("shop_local"), "172.30.0.5", PORT, "vpn 172.30.0.254");

    site.behind_n1("pod", "10.88.0", "podman0", true);
    site.host("desk").sh("ip route add 10.88.0.0/24 via 10.99.0.1").ok();
    site.shows("a later engine works", &[("pod", "10.99.0.3", "desk 10.88.0.5")]);

    n1.stop();
    n1.start_with(&["--ip-forward-no-drop=true"]);
    site.shows("with the setting", &[("desk", "172.30.0.5", "vpn 10.99.0.3")]);
}

#[test]
#[ignore = "soak: a further case"]
fn guests_on_a_bridge_of_the_host_keep_their_network() {
    let site = Site::new("guests", &["one", "two"]);
    site.behind_n1("one", "192.168.5", "lan", true);
    let (n1, port) = (site.host("n1"), site.unplug("two"));
    site.lab.outside(&format!("ip link set {port} netns {}", n1.holder())).ok();
    // With a forward chain of another program, bridged frames pass all such chains.
    n1.sh(&format!(
        "ip link set {port} master lan up; sysctl -qw net.bridge.bridge-nf-call-iptables=1
         nft 'add table inet other; add chain inet other f {{ type filter hook forward priority 0; }}'"
    ))
    .ok();
    site.host("two").sh("ip address add 192.168.5.6/24 dev eth0").ok();
    site.host("n2").sh("ip route add 192.168.5.0/24 via 10.99.0.1").ok();
    let table: &[Row] = &[("one", "192.168.5.6", "two 192.168.5.5"), ("one", "10.99.0.2", "-")];
    site.shows("before", table);
    site.deploy("10.99.0.1");
    site.shows("afterwards", table);
    assert_eq!(n1.sh("sysctl -n net.bridge.bridge-nf-call-iptables").ok(), "1");
}

#[test]
#[ignore = "soak: a further case"]
fn marks_bridges_and_vxlans_of_other_programs_keep_working() {
    let site = Site::new("engines", &["pod", "whale", "desk"]);
    site.behind_n1("pod", "10.88.0", "podman0", true);
    site.host("n1").sh("ip link set v3 type bridge_slave hairpin on").ok();
    site.behind_n1("whale", "172.17.0", "docker0", true);
    let n1 = site.host("n1");
    n1.sh("sysctl -qw net.ipv4.ip_forward=1; nft -f - <<END
table ip other {
  chain publish { type nat hook prerouting priority -100
    fib daddr type local tcp dport 9000 meta mark set meta mark | 0x3000 dnat to 10.88.0.5:7000; }
  chain label { type filter hook prerouting priority -150
    ip saddr 10.99.0.5 meta mark set 0xffffffff ct mark set 0xffffffff; }
  chain check { type filter hook input priority 100
    ip saddr 10.99.0.5 meta mark != 0xffffffff drop; ip saddr 10.99.0.5 ct mark != 0xffffffff drop; }
  chain leave { type nat hook postrouting priority 100
    ct status dnat meta mark & 0x3000 == 0x3000 masquerade; ip saddr 172.17.0.0/24 masquerade; }
}
END")
        .ok();
    for (name, own, other) in [("n1", 1, 5), ("desk", 5, 1)] {
        site.host(name)
            .sh(&format!(
                "ip link add own up type vxlan id 42 dstport 4789 local 10.99.0.{own} remote 10.99.0.{other}
                 ip address add 192.168.42.{own}/24 dev own"
            ))
            .ok();
    }
    site.host("desk").sh("ip route add 10.0.0.0/8 via 10.99.0.1").ok();
    let table: &[Row] = &[
        ("pod", "10.99.0.1:9000", "pod 10.88.0.254"),
        ("n2", "10.99.0.1:9000", "pod 10.88.0.254"),
        ("whale", "10.99.0.2", "n2 10.99.0.1"),
        ("desk", "10.99.0.1", "n1 10.99.0.5"),
        ("desk", "192.168.42.1", "n1 192.168.42.5"),
        ("desk", "10.88.0.5", "pod 10.99.0.5"),
    ];
    site.shows("before", table);
    site.deploy("10.99.0.1");
    site.shows("afterwards", table);

    let image = site.lab.image();
    n1.cli("network create --subnet 10.77.0.0/24 private").ok();
    let run = ["run", "-d", "--network", "private", "--ip", "10.77.0.9", "--hostname", "private"];
    n1.weft(&[&run[..], &[&image, "peer", "serve", "7000"]].concat()).ok();
    site.shows(
        "no mark opens a network",
        &[("n1", "10.77.0.9", "private 10.77.0.1"), ("desk", "10.77.0.9", "-")],
    );
}

#[test]
#[ignore = "soak: a further case"]
fn connections_survive_when_the_host_loses_its_routes_to_overlays() {
    let site = Site::new("routes", &[]);
    site.deploy("10.99.0.1");
    let n1 = site.host("n1");
    n1.stop();
    n1.start_with(&["--overlay-routes=true"]);
    n1.wait_until_ready();
    let local = n1.container("shop_local");
    let own = local.address("shop_old").expect("an address");
    eventually("the host reaches its task", TIMEOUT, || {
        n1.run(&[&site.lab.peer(), "tcp", &own, "80"]).text()
    });

    // Only the server sends, so nothing but its entry can tell whose connection this is.
    let outside = site.lab.outside_pid();
    let listener = inside(outside, || TcpListener::bind("10.99.0.254:90"));
    let listener = listener.expect("a free port");
    let pid = local.pid().expect("the task runs") as u32;
    let client = inside(pid, || TcpStream::connect("10.99.0.254:90"));
    let (mut client, (mut server, _)) =
        (client.expect("a way out"), listener.accept().expect("it"));
    n1.stop();
    n1.start();
    eventually("the route is gone", TIMEOUT, || n1.sh("! ip route | grep ^10.0.0.0/24").text());
    server.write_all(b"x").expect("the connection is open");
    client.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    client.read_exact(&mut [0]).expect("the byte arrives");
}
