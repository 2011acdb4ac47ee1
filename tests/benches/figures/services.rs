//! Cost of virtual addresses and of published ports of services, and the time in which a change
//! reaches all nodes.

use std::{net::SocketAddr, time::Instant};

use weft_tests::Output;

use crate::{
    cluster::{Cluster, now},
    figure::Bench,
    managers::{load, socket},
    memory::megabytes,
    report::Row,
    stats::Sample,
    stream::{self, Stream},
};

const NETWORK: &str = "shop";
/// A network with one service, for comparison.
const SMALL: &str = "small";
const SUBNET: &str = "10.33.0.0/16";
const RUNS: usize = 5;
const PORT: u16 = 5201;
const NODES: usize = 20;
const CHANGES: usize = 10;

pub fn balancing(bench: &Bench) {
    let cluster = &*bench.ours("bench-vip", 1, 1);
    let (lab, image) = (cluster.lab(), cluster.image());
    let create = format!("network create -d overlay --attachable --subnet {SUBNET} {NETWORK}");
    cluster.cli(1, &words(&create)).ok();
    cluster.cli(1, &words(&format!("network create -d overlay --attachable {SMALL}"))).ok();
    cluster
        .cli(
            1,
            &words(&format!(
                "service create --name small --network {SMALL} --mode global {image} peer greet 80"
            )),
        )
        .ok();
    for (flags, script) in [
        ("server -p 5201:5201 --constraint node.hostname==n1", "peer greet 80"),
        ("client --constraint node.hostname==n2", "sleep 1000000"),
    ] {
        let create = format!("service create --network {NETWORK} --name {flags} {image} sh -c");
        cluster.cli(1, &[words(&create), vec![script]].concat()).ok();
    }
    let task = &cluster.address(1, "server", "10.33.");
    let vip =
        &cluster.watch(2, "client", "server").until("a VIP", |all| all.len() == 1).addresses[0];
    let inside =
        |line: &str| Output::of(&mut cluster.exec_command(2, "client", &words(line)), &[line]);
    let dial = |target: &str| {
        inside(&format!("peer dial {target} 80 8 1")).ok().parse::<f64>().expect("a rate") / 1e3
    };

    let (client, server) = (cluster.pid(2, "client"), cluster.pid(1, "server"));
    let open = |from, to: &str| {
        Stream::open(from, SocketAddr::new(to.parse().expect("an address"), PORT), server, PORT)
    };
    let against_direct = |path: Stream| {
        let direct = open(client, task);
        <[Sample; 2]>::try_from(stream::compare(&[&path, &direct])).expect("one for each path")
    };
    let [ours, peer] = against_direct(open(lab.outside_pid(), &lab.host(2).ip()));
    let what = "one flow through a published port of another node";
    let mut rows = vec![Row::ratio(what, "Gbit/s", &ours, &peer)];
    let (mut costs, mut present) = (Vec::new(), 2);
    for count in [10, 1_000, 10_000] {
        let more = format!("services {} {NETWORK} {present} {count}", socket(lab.host(1)));
        load(lab.host(1), &words(&more));
        present = count;
        cluster.watch(2, "client", &format!("s{}", count - 1)).until("a VIP", |all| all.len() == 1);
        costs.push(container_cost(cluster, count));
        let [ours, peer] = against_direct(open(client, vip));
        let what = format!("one flow through a VIP, {count} services");
        rows.push(Row::ratio(&what, "Gbit/s", &ours, &peer));
        let (ours, peer) = in_turns(RUNS, || dial(vip), || dial(task));
        let what = format!("new connections through a VIP, {count} services");
        rows.push(Row::ratio(&what, "thousand/s", &ours, &peer));
    }
    bench.page.put(
        "balancing",
        "direct path",
        &rows,
        &[format!("{}; {RUNS} runs of connections for 1 s, in turns.", stream::method())],
    );
    let head = [
        "services on the network",
        "`run --rm IMAGE nc SERVICE 80`",
        "against a network with one",
        "worker's daemon, memory",
    ];
    bench.page.put_table("many-services", &head, &costs, &[]);
}

fn container_cost(cluster: &dyn Cluster, services: usize) -> [String; 4] {
    let run = |network, service| {
        let start = Instant::now();
        let connect = ["nc", service, "80"];
        cluster
            .cli(
                2,
                &[&["run", "--rm", "--network", network, &cluster.image()], &connect[..]].concat(),
            )
            .ok();
        start.elapsed().as_secs_f64() * 1e3
    };
    let (times, small) = in_turns(3 * RUNS, || run(NETWORK, "server"), || run(SMALL, "small"));
    let memory = Sample::from_iter(megabytes(cluster.daemons(2)[0], "status", "RssAnon:"));
    [services.to_string(), times.show("ms"), times.ratio_to(&small).show(""), memory.show("MB")]
}

/// A node publishes names after it has updated the kernel, so the names also stand for the VIPs.
pub fn propagation(bench: &Bench) {
    let cluster = bench.ours("bench-nodes", 1, NODES - 1);
    let sleep = ["sleep", "1000000"];
    cluster.network(NETWORK, SUBNET);
    cluster.create("client", NETWORK, &["--mode", "global"], &sleep);
    cluster.wait_running("client");
    let create = format!("service create --name web --network {NETWORK} {}", cluster.image());
    cluster.cli(1, &[&words(&create), &sleep[..]].concat()).ok();
    let watches: Vec<_> = (1..=NODES).map(|n| cluster.watch(n, "client", "tasks.web")).collect();
    let all_see =
        |tasks| watches.iter().map(move |it| it.until("the tasks", |all| all.len() == tasks).at);
    all_see(1).for_each(drop);
    let scale = |what: &str, steps: Vec<usize>| {
        let mut delays = Vec::new();
        for tasks in steps {
            let start = now();
            cluster.cli(1, &["service", "scale", "-d", &format!("web={tasks}")]).ok();
            delays.extend(all_see(tasks).map(|at| at.saturating_sub(start)));
        }
        delays.sort();
        let [median, p99] = [50, 99].map(|it| delays[delays.len() * it / 100].as_secs_f64() * 1e3);
        [what.to_owned(), format!("{median:.0} ms"), format!("{p99:.0} ms")]
    };
    let rows = [
        scale("a task is added, including its start", (2..=CHANGES + 1).collect()),
        scale("a task is removed", (1..=CHANGES).rev().collect()),
    ];
    let note = format!(
        "{CHANGES} changes of each kind, from `service scale` to the DNS answer on each of {NODES} nodes."
    );
    bench.page.put_table("propagation", &["", "median", "p99"], &rows, &[note]);
}

fn in_turns(runs: usize, first: impl Fn() -> f64, second: impl Fn() -> f64) -> (Sample, Sample) {
    let (first, second): (Vec<_>, Vec<_>) = (0..runs).map(|_| (first(), second())).unzip();
    (Sample::from_iter(first), Sample::from_iter(second))
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}
