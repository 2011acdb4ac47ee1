//! Throughput of one TCP flow between containers of two hosts.

use std::net::SocketAddr;

use crate::{
    cluster::Cluster,
    encrypted::wire,
    figure::Bench,
    manual_overlay::ManualOverlay,
    report::Row,
    stream::{self, Stream},
};

const PORT: u16 = 5201;

pub fn run(bench: &Bench) {
    let ours = bench.ours("bench-flow", 1, 1);
    let peer = bench.peer("bench-flow-peer", 1, 1);
    let manual = ManualOverlay::new("bench-flow-hand");
    let by_hand = Stream::open(manual.pid(2), ([10, 77, 0, 1], PORT).into(), manual.pid(1), PORT);
    let mut paths = vec![by_hand, prepare(&*ours, 0), prepare(&*ours, 1)];
    let create = ["service", "create", "-d", "--replicas", "0", "--network", "flow1"];
    ours.cli(1, &[&create[..], &["--name", "vip", &ours.image(), "true"]].concat()).ok();
    paths.extend(peer.as_deref().map(|peer| prepare(peer, 0)));
    let mut found = stream::compare(&Vec::from_iter(&paths));
    found.resize_with(4, Default::default);
    let [manual, ours, with_vip, peer] = &found[..] else { unreachable!("there are four paths") };
    bench.page.put(
        "flow",
        "other path",
        &[
            Row::ratio("against the same path, created manually", "Gbit/s", ours, manual),
            Row::ratio("the same on a network with a VIP", "Gbit/s", with_vip, manual),
            Row::ratio("against Docker Swarm's overlay", "Gbit/s", ours, peer),
            Row::ratio("the same on a network with a VIP", "Gbit/s", with_vip, peer),
        ],
        &[format!("{}.", stream::method())],
    );
}

/// Measures the flow between hosts whose cards have BIG TCP.
pub fn big_tcp(bench: &Bench) {
    let lab = wire::lab("bench-big-tcp");
    lab.hosts().for_each(|host| host.set_gso_max(196_608));
    let ours = bench.ours_in(lab, 1);
    let [server, client] = [1, 2].map(|host| ours.lab().host(host).holder());
    let link = Stream::open(client, ([10, 99, 0, 1], PORT).into(), server, PORT);
    let found = stream::compare(&[&prepare(&*ours, 0), &link]);
    let rows = [Row::ratio("against the hosts' own link", "Gbit/s", &found[0], &found[1])];
    bench.page.put("big-tcp", "other path", &rows, &[format!("{}.", stream::method())]);
}

/// Creates the network `flowNUMBER`, and connects a container on n2 to one on n1.
pub fn prepare(cluster: &dyn Cluster, number: u8) -> Stream {
    let (name, prefix) = (format!("flow{number}"), format!("10.31.{number}."));
    cluster.network(&name, &format!("{prefix}0/24"));
    cluster.create(&name, &name, &["--mode", "global"], &["sleep", "1000000"]);
    cluster.wait_running(&name);
    let server = cluster.address(1, &name, &prefix).parse().expect("an address");
    Stream::open(cluster.pid(2, &name), SocketAddr::new(server, PORT), cluster.pid(1, &name), PORT)
}
