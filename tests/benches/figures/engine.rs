//! Performance of the userspace WireGuard process with many nodes at once. The benchmark
//! controls it as the daemon does, without a daemon.

mod crowd;
mod node;

use std::{
    net::{IpAddr, Ipv4Addr, UdpSocket},
    time::{Duration, Instant},
};

use weft_tests::{Lab, eventually, inside};

use crate::{cluster::PATIENCE, encrypted::wire, figure::Bench, memory::megabytes, stats::Sample};

use crowd::{Crowd, ENGINE};
use node::{Node, address, mac, ports, shown};

/// Other nodes in the largest cluster.
const MANY: u16 = 199;
/// Other nodes in the cluster for the second memory measurement.
const SOME: u16 = 99;
const ROUNDS: usize = 5;
/// Timeout of a round.
const LIMIT: Duration = Duration::from_secs(30);
/// Duration of the measurement without traffic.
const IDLE: Duration = Duration::from_secs(10);
/// UDP port without a listener.
const DISCARD: u16 = 9;

/// Measures one node with all other nodes of a large cluster.
pub fn run(bench: &Bench) {
    let lab = wire::lab("bench-engine-crowd");
    let mut node = Node::new(&lab, ENGINE);
    let others: Vec<_> = (1..=MANY)
        .map(|at| ENGINE + at)
        .map(|n| (n, host(&lab, 2), vec![crowd::port(n)]))
        .collect();
    let sender = sender(&lab, &node);
    let engine = (host(&lab, ENGINE), ports(1)[0]).into();
    let IpAddr::V4(own) = host(&lab, 2) else { unreachable!("the lab has IPv4") };
    let new = |count| Crowd::new(count, lab.host(2).holder(), own, engine);

    let mut memory: [Sample; 3] = Default::default();
    let mut idle: [Sample; 2] = Default::default();
    for ((count, memory), idle) in [1, SOME].into_iter().zip(&mut memory).zip(&mut idle) {
        let mut crowd = new(count);
        node.restart();
        node.set(1, &others[..count.into()]);
        crowd.shake_hands(LIMIT).expect("all handshakes complete");
        let before = node.cpu_time();
        crowd.idle(IDLE);
        idle.add((node.cpu_time() - before).as_secs_f64() / IDLE.as_secs_f64() * 100.0);
        memory
            .add(megabytes(node.pid(), "status", "RssAnon:").expect("the WireGuard process runs"));
    }
    let mut crowd = new(MANY);
    let (mut called, mut killed) = (Sample::default(), Sample::default());
    for _ in 0..ROUNDS {
        node.restart();
        node.set(1, &others);
        let answered = crowd.shake_hands(LIMIT);
        called
            .add(answered.unwrap_or_else(|why| panic!("{why}: {}", node.describe())).as_secs_f64());
        crowd.reset_received();
        let clock = Instant::now();
        node.restart();
        node.set(1, &others);
        send(&sender, MANY);
        let reached = crowd.wait_received(LIMIT);
        let reached = reached.unwrap_or_else(|why| panic!("{why}: {}", node.describe()));
        killed.add((reached - clock).as_secs_f64());
    }
    memory[2].add(megabytes(node.pid(), "status", "RssAnon:").expect("the WireGuard process runs"));
    let row = |what: &str, sample: &Sample, unit: &str| [what.to_owned(), sample.show(unit)];
    bench.page.put_table(
        "engine",
        &["", "Weft"],
        &[
            row("199 simultaneous handshakes, until all nodes have a session", &called, "s"),
            row(
                "restart after a crash, until a packet has reached each of 199 nodes",
                &killed,
                "s",
            ),
            row("memory with 1 other node", &memory[0], "MB"),
            row("memory with 99 other nodes", &memory[1], "MB"),
            row("memory with 199 other nodes", &memory[2], "MB"),
            row("idle processor time with 1 other node", &idle[0], "% of a core"),
            row("idle processor time with 99 other nodes", &idle[1], "% of a core"),
        ],
        &[format!("{ROUNDS} rounds; idle time was measured for {} s.", IDLE.as_secs())],
    );
}

/// Returns a socket in the container, whose neighbour table has the MAC addresses of all others.
fn sender(lab: &Lab, node: &Node<'_>) -> UdpSocket {
    let pid = node.container_pid();
    let entries: String = (1..=MANY)
        .map(|at| ENGINE + at)
        .map(|n| format!("neigh add {} lladdr {} dev eth0\n", address(n), shown(mac(n))))
        .collect();
    let script = format!("nsenter -t {pid} -n ip -batch - <<'EOF'\n{entries}EOF");
    lab.host(ENGINE.into()).sh(&script).ok();
    inside(pid, || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))).expect("a UDP port is free")
}

/// Sends a packet to each of the other nodes.
fn send(sender: &UdpSocket, count: u16) {
    for number in (1..=count).map(|at| ENGINE + at) {
        eventually("a packet can be sent", PATIENCE, || {
            sender.send_to(b"?", (address(number), DISCARD)).map_err(|error| error.to_string())
        });
    }
}

fn host(lab: &Lab, number: u16) -> IpAddr {
    lab.host(number.into()).ip().parse().expect("the address of a host is valid")
}
