//! Time without a leader after the leader is killed, and time during which names still resolve to
//! the addresses of a disconnected node.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    time::{Duration, Instant},
};

use crate::{
    cluster::{Cluster, PATIENCE, now},
    figure::Bench,
    report::Row,
    stats::Sample,
    stream::Stream,
};

const NETWORK: &str = "outage";
const SUBNET: &str = "10.35.0.0/24";
const CLIENTS: &str = "clients";
const SERVICE: &str = "web";
const PORT: u16 = 5201;
const NODES: usize = 3;
const REPLICAS: usize = 6;
/// Number of killed leaders, each in a new cluster, because two of three managers are needed for
/// the next election.
const KILLS: usize = 3;

pub fn run(bench: &Bench) {
    let [mut own, mut others, mut refused] = [(); 3].map(|()| Sample::default());
    for _ in 0..KILLS {
        let ours = bench.ours("bench-leader", NODES, 0);
        own.add(kill_leader(&*ours).as_secs_f64());
        refused.add(lose_quorum(&*ours).as_secs_f64());
        drop(ours);
        if let Some(peer) = bench.peer("bench-leader-peer", NODES, 0) {
            others.add(kill_leader(&*peer).as_secs_f64());
        }
    }
    let ours = bench.ours("bench-lost", 1, NODES - 1);
    let [own_hidden, own_ended, own_replaced] = disconnect_node(&*ours);
    drop(ours);
    let peer = bench.peer("bench-lost-peer", 1, NODES - 1).map(|peer| disconnect_node(&*peer));
    let [hidden, ended, replaced] = peer.unwrap_or_default();
    bench.page.put("outage", "Swarm",
        &[
            Row::ratio("leader killed, until the next successful write", "s", &own, &others),
            Row::ratio("no quorum, until a command names the missing managers", "s", &refused, &Sample::default()),
            Row::ratio("node disconnected, until its addresses are removed", "s", &own_hidden, &hidden),
            Row::ratio("node disconnected, until an idle connection to it ends", "s", &own_ended, &ended),
            Row::ratio("node disconnected, until its tasks are replaced", "s", &own_replaced, &replaced),
        ],
        &[format!(
            "Leader: `kill -9` of one of {NODES} managers, then `network create` on another until it succeeds; \
             {KILLS} new clusters. Node: all packets of one of {NODES} nodes are dropped; a container on \
             another asks for a service of {REPLICAS} tasks."
        )],
    );
}

/// Kills the first manager, which is the leader because it created the cluster, and returns the
/// time until the next successful write.
fn kill_leader(cluster: &dyn Cluster) -> Duration {
    // Swarm's `join` returns before the manager is a member.
    for host in 1..=NODES {
        weft_tests::eventually("all managers respond", PATIENCE, || {
            cluster.cli(host, &["node", "ls"]).text()
        });
    }
    let start = Instant::now();
    cluster.kill9(1);
    for attempt in 0_u32.. {
        let name = format!("again-{attempt}");
        let said = cluster.cli(2, &["network", "create", "-d", "overlay", &name]);
        if said.code == 0 {
            break;
        }
        assert!(start.elapsed() < PATIENCE, "no write is accepted: {said}");
    }
    start.elapsed()
}

/// Kills a second manager, and returns the time of a write once the last one has noticed.
fn lose_quorum(cluster: &dyn Cluster) -> Duration {
    let write = || {
        let start = Instant::now();
        let said = cluster.cli(2, &["network", "create", "-d", "overlay", "never"]);
        let named = said.stderr.contains("the quorum is lost");
        if named { Ok(start.elapsed()) } else { Err(said.to_string()) }
    };
    cluster.kill9(3);
    weft_tests::eventually("the quorum is lost", PATIENCE, write);
    write().expect("the quorum stays lost")
}

/// Returns the seconds until the addresses of a disconnected node are removed from the name, until
/// a connection to it ends, and until the addresses are replaced.
fn disconnect_node(cluster: &dyn Cluster) -> [Sample; 3] {
    cluster.network(NETWORK, SUBNET);
    cluster.create(CLIENTS, NETWORK, &["--mode", "global"], &["sleep", "1000000"]);
    let replicas = REPLICAS.to_string();
    cluster.create(SERVICE, NETWORK, &["--replicas", &replicas], &["sleep", "1000000"]);
    cluster.wait_running(CLIENTS);
    cluster.wait_running(SERVICE);
    let watch = cluster.watch(1, CLIENTS, SERVICE);
    let before = watch.until("the name has all addresses", |addresses| addresses.len() == REPLICAS);
    let before: BTreeSet<String> = before.addresses.into_iter().collect();
    let far = cluster.address(NODES, CLIENTS, "10.35.").parse().expect("an address");
    let (client, server) = (cluster.pid(1, CLIENTS), cluster.pid(NODES, CLIENTS));
    let connection = Stream::open(client, SocketAddr::new(far, PORT), server, PORT);
    let ended = std::thread::spawn(move || connection.ends_within(PATIENCE / 2).then(now));
    let start = now();
    cluster.lab().cut(NODES);
    let gone = REPLICAS - REPLICAS / NODES;
    let known = |addresses: &[String]| addresses.iter().filter(|a| before.contains(*a)).count();
    let hidden = watch.until("the addresses of the disconnected node are hidden", |addresses| {
        known(addresses) <= gone
    });
    let replaced = if hidden.addresses.len() == REPLICAS {
        hidden.clone()
    } else {
        watch.until("the addresses of the disconnected node are replaced", |addresses| {
            addresses.len() == REPLICAS
        })
    };
    let seconds = |at: Duration| [at.saturating_sub(start).as_secs_f64()].into_iter().collect();
    let ended = ended.join().expect("the client does not panic");
    [seconds(hidden.at), ended.map(seconds).unwrap_or_default(), seconds(replaced.at)]
}
