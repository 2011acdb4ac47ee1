//! The eBPF fast path of overlays.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use weft_overlay::{NetworkKey, kernel::fast_path::FastPath, names};

use super::lab::*;

/// Counts the TCP segments that the bridges of a host forward, and drops those to port 81.
const ON_BRIDGES: &str = "nft 'table bridge test { counter seen { }
    chain c { type filter hook forward priority 0; tcp dport 81 drop; tcp dport 80 counter name seen; }; }'";

/// Both ends of a connection.
struct Flow(TcpStream, TcpStream);

impl Flow {
    fn open(client: &Space, server: &Space, address: &str) -> Self {
        let address: SocketAddr = address.parse().unwrap();
        let listener = server.run(move || TcpListener::bind(address).unwrap());
        let near = client.run(move || TcpStream::connect(address).unwrap());
        let (far, _) = listener.accept().unwrap();
        near.set_nodelay(true).unwrap();
        far.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        Self(near, far)
    }

    fn transfer(&mut self) {
        let mut block = [7; 16_000];
        for _ in 0..500 {
            self.0.write_all(&block).unwrap();
            self.1.read_exact(&mut block).unwrap();
        }
    }
}

fn counter(space: &Space, name: &str) -> u64 {
    let listed = space.sh(&format!("nft list counter {name}"));
    listed.split_whitespace().skip_while(|word| *word != "packets").nth(1).unwrap().parse().unwrap()
}

fn has_tcx() -> bool {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    release.split(['.', '-']).take(2).map(|part| part.parse::<u32>().unwrap()).ge([6, 6])
}

/// Transfers data until the bridges of all nodes are skipped, or all are used.
fn transfer_until(lab: &Lab, flows: &mut [Flow], skipped: bool) {
    let seen = || lab.nodes.iter().map(|node| counter(&node.space, "bridge test seen"));
    let give_up = Instant::now() + Duration::from_secs(60);
    loop {
        let before: Vec<u64> = seen().collect();
        flows.iter_mut().for_each(Flow::transfer);
        if seen().zip(before).all(|(now, before)| (now == before) == skipped) {
            return;
        }
        assert!(Instant::now() < give_up, "expected that bridges are skipped: {skipped}");
    }
}

#[test]
fn busy_connections_skip_the_bridge_but_not_its_checks() {
    if !has_tcx() {
        return eprintln!("skipped: the fast path needs Linux 6.6");
    }
    let mut lab = Lab::new(2, false);
    lab.network(VNI, &[("10.1.0.0/24", "10.1.0.1"), ("fd01::/64", "fd01::1")], false);
    lab.network(VNI + 1, &[("10.2.0.0/24", "10.2.0.1")], false);
    let a = lab.attach(0, "a", &[(VNI, &["10.1.0.2/24", "fd01::2/64"])]);
    let b = lab.attach(1, "b", &[(VNI, &["10.1.0.3/24", "fd01::3/64"])]);
    let stranger = lab.attach(0, "stranger", &[(VNI + 1, &["10.2.0.2/24"])]);
    lab.settle();
    assert!(a.reaches("10.1.0.3") && a.reaches("fd01::3"));
    let paths = lab.nodes.iter_mut().map(|node| {
        node.space.sh(ON_BRIDGES);
        node.desired.fast_path = true;
        let path = node.space.run(|| FastPath::start().unwrap());
        path.follow(Arc::new(node.desired.clone()), [].into());
        path
    });
    let paths: Vec<FastPath> = paths.collect();
    let mut flows = ["10.1.0.3:80", "[fd01::3]:80"].map(|to| Flow::open(&a, &b, to));
    transfer_until(&lab, &mut flows, true);

    // `weft stats` reads this counter.
    let received =
        || b.sh("awk '/eth0/ { print $2 }' /proc/net/dev").trim().parse::<u64>().unwrap();
    let before = received();
    flows[0].transfer();
    assert!(received() - before >= 8_000_000, "the container's counter misses segments");

    for address in ["10.1.0.3:81", "[fd01::3]:81"] {
        b.serve_tcp(address, "b");
        assert!(!a.tcp_passes(address), "a SYN to {address} has skipped the bridge");
    }

    // The first segment of each flow is forged on its way out; TCP then repeats it unchanged.
    let forgeries = [
        ("ip saddr set 10.1.0.9", "ip saddr 10.1.0.9"),
        ("ip6 saddr set fd01::9", "ip6 saddr fd01::9"),
        ("ether saddr set 02:00:00:00:00:09", "ether saddr 02:00:00:00:00:09"),
        ("ether daddr set 02:42:0a:02:00:02", "ether daddr 02:42:0a:02:00:02"),
        ("ip dscp set 9", "ip dscp 9"),
    ];
    for (number, (change, shows)) in forgeries.into_iter().enumerate() {
        let table = |hook: &str, rule: &str| {
            format!(
                "nft 'table netdev {hook}{number} {{ counter hits {{ }}
                 chain c {{ type filter hook {hook} device eth0 priority 0; {rule} counter name hits; }}; }}'"
            )
        };
        for space in [&b, &stranger] {
            space.sh(&table("ingress", shows));
        }
        for flow in &mut flows {
            let port = flow.0.local_addr().unwrap().port();
            a.sh(&table("egress", &format!("tcp sport {port} numgen inc mod 1000000 0 {change}")));
            flow.0.write_all(&[1]).unwrap();
            flow.1.read_exact(&mut [0]).unwrap();
        }
        assert!(counter(&a, &format!("netdev egress{number} hits")) > 0, "{change}");
        let arrived =
            [&b, &stranger].map(|it| counter(it, &format!("netdev ingress{number} hits")));
        let is_allowed = change.contains("dscp");
        assert_eq!(arrived, [u64::from(is_allowed), 0], "{change}");
    }

    for (verb, skipped) in [("add", false), ("del", true)] {
        for (node, key) in lab.nodes.iter().zip(["a", "b"]) {
            let port = names::veth(key, NetworkKey::Vni(VNI));
            node.space.sh(&format!("tc qdisc {verb} dev {port} root pfifo"));
        }
        transfer_until(&lab, &mut flows, skipped);
    }
    drop(paths);
    transfer_until(&lab, &mut flows, false);
}
