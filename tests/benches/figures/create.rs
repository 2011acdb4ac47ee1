//! Time from `service create` until all tasks run and their name resolves to all of them on every
//! node.

use std::time::{Duration, Instant};

use crate::{
    cluster::{Cluster, now},
    figure::Bench,
    report::Row,
    stats::Sample,
};

const NETWORK: &str = "shop";
const SUBNET: &str = "10.32.0.0/24";
/// Global service whose tasks watch the name.
const CLIENTS: &str = "clients";
const SERVICE: &str = "web";
const NODES: usize = 3;
const REPLICAS: usize = 30;
const ROUNDS: usize = 2;
/// Clock ticks per second in /proc/PID/stat, fixed by the kernel's interface (`USER_HZ`).
const TICKS: f64 = 100.0;

pub fn run(bench: &Bench) {
    let ours = bench.ours("bench-create", 1, NODES - 1);
    let peer = bench.peer("bench-create-peer", 1, NODES - 1);
    prepare(&*ours);
    if let Some(peer) = &peer {
        prepare(&**peer);
    }
    let [mut own, mut own_cpu, mut others] = [(); 3].map(|()| Sample::default());
    for _ in 0..ROUNDS {
        let before = cpu(&*ours);
        own.add(round(&*ours).as_secs_f64());
        own_cpu.add((cpu(&*ours) - before) * 1e3 / REPLICAS as f64);
        ours.remove(SERVICE);
        if let Some(peer) = &peer {
            others.add(running(&**peer).as_secs_f64());
            peer.remove(SERVICE);
        }
    }
    bench.page.put("create", "Swarm",
        &[Row::ratio("30 tasks run and resolve everywhere", "s", &own, &others)],
        &[format!(
            "{ROUNDS} rounds, in turns: `service create -d --replicas {REPLICAS} --endpoint-mode dnsrr`. A \
             round ends when queries in a container on each of the {NODES} nodes return all {REPLICAS} \
             addresses and `service ls` shows {REPLICAS}/{REPLICAS}; for the peer, when `service ls` shows \
             it. Processor time of Weft's daemons and their ended helpers: {} per task.",
            own_cpu.show("ms")
        )],
    );
}

fn prepare(cluster: &dyn Cluster) {
    cluster.network(NETWORK, SUBNET);
    let command = ["sleep", "1000000"];
    cluster.create(CLIENTS, NETWORK, &["--mode", "global", "--stop-grace-period", "1s"], &command);
    cluster.wait_running(CLIENTS);
}

/// Creates the service and returns the time until all tasks run and the name is complete
/// everywhere.
fn round(cluster: &dyn Cluster) -> Duration {
    let watches: Vec<_> = (1..=NODES).map(|host| cluster.watch(host, CLIENTS, SERVICE)).collect();
    for watch in &watches {
        // The watch program runs, and the service of the previous round is gone.
        watch.until("the name does not resolve", <[String]>::is_empty);
    }
    let (start, clock) = (now(), Instant::now());
    create_service(cluster);
    let resolved = watches.iter().map(|watch| {
        let seen =
            watch.until("the name has all addresses", |addresses| addresses.len() == REPLICAS);
        seen.at.saturating_sub(start)
    });
    let resolved = resolved.max().unwrap_or_default();
    // The time of `service ls` counts only if the list is behind the names.
    match cluster.check_running(SERVICE) {
        Ok(()) => resolved,
        Err(_) => {
            cluster.wait_running(SERVICE);
            clock.elapsed()
        }
    }
}

/// Creates the service and returns the time until all tasks run, without the names: in this lab
/// those of the peer were incomplete on some nodes after a minute, possibly because of the lab.
fn running(cluster: &dyn Cluster) -> Duration {
    let clock = Instant::now();
    create_service(cluster);
    cluster.wait_running(SERVICE);
    clock.elapsed()
}

fn create_service(cluster: &dyn Cluster) {
    let replicas = REPLICAS.to_string();
    let flags = ["--replicas", &replicas, "--stop-grace-period", "1s"];
    cluster.create(SERVICE, NETWORK, &flags, &["sleep", "1000000"]);
}

/// Returns the processor time of all daemons and of their ended children, in seconds.
fn cpu(cluster: &dyn Cluster) -> f64 {
    let pids = (1..=NODES).flat_map(|host| cluster.daemons(host));
    let texts = pids.filter_map(|pid| std::fs::read_to_string(format!("/proc/{pid}/stat")).ok());
    texts.map(|text| ticks(&text)).sum::<f64>() / TICKS
}

/// Sums utime, stime, cutime and cstime: fields 14 to 17 (proc_pid_stat(5)). The first two fields
/// end with ")".
fn ticks(stat: &str) -> f64 {
    let fields = stat.rsplit(") ").next().unwrap_or_default();
    fields.split(' ').skip(11).take(4).filter_map(|field| field.parse::<f64>().ok()).sum()
}
