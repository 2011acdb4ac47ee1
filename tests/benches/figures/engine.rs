//! Performance of the userspace WireGuard process, also with many nodes at once. The benchmark
//! controls it as the daemon does, without a daemon.

mod crowd;
mod node;

use std::{
    net::{IpAddr, Ipv4Addr, UdpSocket},
    time::{Duration, Instant},
};

use weft_tests::{Lab, eventually, inside};

use crate::{
    cluster::PATIENCE,
    encrypted::{
        load,
        path::Path,
        wire::{self, Offloads},
    },
    figure::Bench,
    memory::megabytes,
    stats::Sample,
};

use crowd::{Crowd, ENGINE};
use node::{Node, address, mac, ports, shown};

/// Runs per number of lanes, in turns.
const RUNS: usize = 3;
const LANES: [u16; 2] = [1, 2];
/// Concurrent flows, enough to use every lane.
const FLOWS: &str = "8";
/// Other nodes in the largest cluster.
const MANY: u16 = 199;
/// Other nodes in the cluster for the second memory measurement.
const SOME: u16 = 99;
const ROUNDS: usize = 5;
/// Timeout of a round.
const LIMIT: Duration = Duration::from_secs(30);
/// Duration of the measurement without traffic.
const IDLE: Duration = Duration::from_secs(10);
/// TCP payload of a packet of 1,390 bytes: the headers of IPv4 and TCP have 20 bytes each, the
/// timestamps 12.
const SEGMENT: f64 = 1390.0 - 52.0;
/// UDP port without a listener.
const DISCARD: u16 = 9;

pub fn run(bench: &Bench) {
    let before = load();
    lanes(bench, before);
    crowd(bench);
}

/// Measures two nodes with one and with two lanes.
fn lanes(bench: &Bench, before: f64) {
    let lab = wire::lab("bench-engine");
    wire::set_offloads(&lab, Offloads::On);
    let mut nodes = [1, 2].map(|number| Node::new(&lab, number));
    let mut found: [Results; 2] = Default::default();
    let mut path = None;
    for _ in 0..RUNS {
        for (lanes, found) in LANES.into_iter().zip(&mut found) {
            for node in &mut nodes {
                node.restart();
            }
            for (node, other) in nodes.iter().zip([2, 1]) {
                node.set(lanes, &[(other, host(&lab, other), ports(lanes))]);
            }
            let path = path.get_or_insert_with(|| {
                let pids = [nodes[0].container_pid(), nodes[1].container_pid()];
                Path::new(&lab, pids, &address(1).to_string())
                    .expect("the path between the containers works")
            });
            found.add(path, &nodes);
        }
    }
    let [one, two] = &found;
    let row = |what: &str, unit: &str, of: fn(&Results) -> &Sample| {
        vec![what.to_owned(), of(one).show(unit), of(two).show(unit)]
    };
    let rows = [
        row("8 TCP flows", "Gbit/s", |found| &found.rate),
        row("processor time of both WireGuard processes per packet", "ns", |found| &found.packet),
        row("cores used by both WireGuard processes", "", |found| &found.cores),
    ];
    let note = format!(
        "{RUNS} runs, in turns; load {before:.1} at the start. Processor time covers sending and receiving a packet of 1,390 bytes. \
         Both processes, the containers and iperf3 share the cores of one machine."
    );
    bench.page.put_table("engine-lanes", &["", "one lane", "two lanes"], &rows, &[note]);
}

#[derive(Default)]
struct Results {
    rate: Sample,
    packet: Sample,
    cores: Sample,
}

impl Results {
    fn add(&mut self, path: &Path<'_>, nodes: &[Node<'_>; 2]) {
        let cpu_time = || nodes.iter().map(Node::cpu_time).sum::<Duration>();
        let (before, clock) = (cpu_time(), Instant::now());
        let bytes = path.bytes(FLOWS);
        let (cpu_time, wall) = ((cpu_time() - before).as_secs_f64(), clock.elapsed().as_secs_f64());
        self.rate.add(bytes * 8.0 / wall / 1e9);
        self.packet.add(cpu_time * 1e9 / (bytes / SEGMENT));
        self.cores.add(cpu_time / wall);
    }
}

/// Measures one node with all other nodes of a large cluster.
fn crowd(bench: &Bench) {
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
