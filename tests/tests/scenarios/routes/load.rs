//! Requests during updates, renewals and restarts.

use std::{
    fs,
    process::Command,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    thread,
};

use weft_tests::{Lab, Output, Pebble, TIMEOUT, enter, eventually, soak, weft_binary};

use super::{NODES, SHOP, answers, curl, curl_line, nodes::edge_pid, prepare};
use crate::publish::weft;

/// Requests on one connection.
const BATCH: usize = 200;

fn deploy(lab: &Lab, port: u16) {
    let (file, image) = (lab.dir().join("shop.yml"), lab.image());
    // A task whose connections stayed open would outlast the test.
    let text = format!(
        "services:
  web:
    image: {image}
    command: sh /web shop
    environment: [PORT={port}]
    deploy: {{replicas: 2, update_config: {{monitor: 100ms}}}}
    x-weft-drain-timeout: 1h
    x-weft-routes: ['{SHOP}:{port}']
"
    );
    fs::write(&file, text).expect("the directory is writable");
    weft(lab, &format!("stack deploy -c {} shop", file.display())).ok();
}

fn disturb(lab: &Lab, ca: &Pebble<'_>, round: u16) {
    let serial = || {
        let shown = format!("-w '%{{certs}}' https://{SHOP} | grep -m1 Serial");
        curl(lab, &ca.root(), NODES[1], &shown).ok()
    };
    let first = serial();
    deploy(lab, 81 + round);
    for host in lab.hosts() {
        let edge = edge_pid(host);
        host.restart();
        lab.nodes_ready(2);
        assert_eq!(edge_pid(host), edge, "the daemon adopts its edge");
    }
    let (host, upgraded) = (lab.host(2), lab.dir().join(format!("weft-{}", round % 2)));
    let edge = edge_pid(host);
    if !upgraded.exists() {
        fs::copy(weft_binary(), &upgraded).expect("the directory is writable");
    }
    host.runs(&upgraded);
    host.restart();
    eventually("another program replaces the edge", TIMEOUT, || {
        (edge_pid(host) != edge).then_some(()).ok_or(edge.clone())
    });
    eventually("the certificate is renewed", TIMEOUT * 2, || {
        thread::sleep(std::time::Duration::from_millis(500));
        (serial() != first).then_some(()).ok_or(first.clone())
    });
}

#[test]
#[ignore = "soak: takes over half a minute"]
fn no_request_is_lost_in_updates_renewals_and_restarts() {
    let lab = &Lab::cluster("route-load", 1, 1);
    let ca = &prepare(lab, 45);
    ca.point(SHOP, &NODES[..2]);
    deploy(lab, 80);
    for node in &NODES[..2] {
        answers(lab, &ca.root(), node, &format!("https://{SHOP}"), "shop");
    }
    let (sent, wanted) = (AtomicUsize::new(0), if soak() { 100_000 } else { 1 });
    let (outside, root) = (lab.outside_pid(), ca.root());
    let client = |node: &str, running: Weak<()>| {
        enter(outside);
        let versions = ["--http1.1", "--http2"].into_iter().cycle();
        let batches = versions.take_while(|_| running.strong_count() > 0).filter_map(|version| {
            sent.fetch_add(BATCH, Relaxed);
            batch(&root, node, version).err()
        });
        batches.collect::<String>()
    };
    let failures = thread::scope(|scope| {
        // A panic drops this, too.
        let (running, client) = (Arc::new(()), &client);
        let clients = [NODES[0], NODES[1]].map(|node| {
            let running = Arc::downgrade(&running);
            scope.spawn(move || client(node, running))
        });
        let rounds = (0_u16..).take_while(|round| *round == 0 || sent.load(Relaxed) < wanted);
        rounds.for_each(|round| disturb(lab, ca, round));
        drop(running);
        clients.map(|client| client.join().unwrap()).concat()
    });
    println!("{sent:?} requests, {} orders", ca.orders());
    assert_eq!(failures, "");
}

/// Sends requests that no proxy may repeat.
fn batch(root: &str, node: &str, version: &str) -> Result<(), String> {
    let rate = if soak() { "" } else { "--rate 100/s" };
    let line =
        curl_line(root, node, &format!("{version} {rate} -X POST 'https://{SHOP}/[1-{BATCH}]'"));
    let output = Output::of(Command::new("sh").args(["-c", line.as_str()]), &["curl"]);
    let good = "shop 10.99.0.254";
    if output.stdout.matches(good).count() == BATCH {
        return Ok(());
    }
    let others: String = output.stdout.lines().filter(|line| *line != good).collect();
    Err(format!("{node} {version}: {others} {}; ", output.stderr))
}
