//! Broken and lossy paths between two workers that both reach their manager.

use std::{
    fs,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use weft_tests::{eventually, requests, setting};

use crate::{
    cluster::{Cluster, PATIENCE},
    figure::Bench,
    report::Row,
    stats::Sample,
};

const CUT: [(usize, usize, &str); 2] = [(2, 3, ""), (3, 2, "")];
const CUTS: usize = 5;
const ON_WORKERS: [&str; 2] = ["--mode=global", "--constraint=node.role==worker"];

pub fn run(bench: &Bench) {
    let others = bench.peer("bench-paths-peer", 1, 2).map(|peer| failing_by_name(&*peer));
    let ours = bench.ours("bench-paths", 1, 2);
    let (own, lab) = (failing_by_name(&*ours), ours.lab());
    lab.host(1)
        .cli("network create -d overlay -o encrypted -o routers --subnet 10.36.0.0/24 safe")
        .ok();
    lab.serve(
        "vip",
        &[&ON_WORKERS[..], &["--network=plain", "--network=safe", "--cap-add=NET_ADMIN"]].concat(),
    );
    let [near, far] = [2, 3].map(|n| lab.host(n).container("vip"));
    let (client, vip) = (ours.pid(2, "vip"), near.lookup("vip.plain").expect("a name").remove(0));
    let [mut plain, mut detour, mut named, mut moved, none] = [(); 5].map(|()| Sample::default());
    let top = |is_broken| {
        eventually("top follows", PATIENCE, || {
            let text = lab.host(1).cli("top").stdout;
            if text.contains("is broken") == is_broken { Ok(()) } else { Err(text) }
        })
    };
    for _ in 0..CUTS {
        top(false);
        eventually("both tasks answer", PATIENCE, || {
            let all = requests(client, &format!("{vip}:80"), 2)?;
            if all[0] == all[1] { Err(all.concat()) } else { Ok(()) }
        });
        // New links and those that have just returned have other times.
        thread::sleep(Duration::from_secs(12));
        let address = far.address("safe").expect("an address");
        lab.lose(&CUT);
        let start = Instant::now();
        thread::scope(|scope| {
            scope.spawn(|| plain.add(last_failure(client, &vip)));
            scope.spawn(|| detour.add(last_failure(client, &address)));
            top(true);
            named.add(start.elapsed().as_secs_f64());
        });
        lab.lose(&[]);
    }
    top(false);
    lab.serve("visitor", &["--network=safe", "--constraint=node.role==manager"]);
    let visitor = ours.pid(1, "visitor");
    for holder in [&near, &far].into_iter().cycle().take(CUTS) {
        let on_link = |script: &str| {
            holder.sh(&format!("link=$(ip route | awk '/^10.36/ {{print $3}}'); {script}")).ok()
        };
        thread::scope(|scope| {
            scope.spawn(|| moved.add(last_failure(visitor, "10.36.0.200")));
            on_link(
                "ip addr add 10.36.0.200/32 dev $link; busybox arping -U -c1 -I $link 10.36.0.200",
            );
        });
        on_link("ip addr del 10.36.0.200/32 dev $link");
    }
    let seconds = setting("LOSSY_SECONDS").unwrap_or(600);
    let left_out = [breaks_under_strain(&*ours, seconds) as f64].into_iter().collect();
    bench.page.put("paths", "Swarm",
        &[
            Row::ratio("requests by name that fail 10 s after a path has died", "%", &own, &others.unwrap_or_default()),
            Row::ratio("until no request to a virtual address fails", "s", &plain, &none),
            Row::ratio("until an encrypted network has a detour", "s", &detour, &none),
            Row::ratio("until `top` names the pair", "s", &named, &none),
            Row::ratio("until a floating address answers on another host", "s", &moved, &none),
            Row::ratio(&format!("paths given up in {seconds} s of 5 % loss and busy processors"), "", &left_out, &none),
        ],
        &[format!("All packets between two workers are dropped, {CUTS} times, each after 12 s of rest. A client on one connects every 50 ms to a service on both.")],
    );
}

/// Returns the percentage of failures among requests to the first address of a name.
fn failing_by_name(cluster: &dyn Cluster) -> Sample {
    cluster.network("plain", "10.35.0.0/24");
    cluster.create("web", "plain", &ON_WORKERS, &["peer", "serve", "80"]);
    cluster.wait_running("web");
    thread::sleep(Duration::from_secs(5));
    cluster.lab().lose(&CUT);
    thread::sleep(Duration::from_secs(10));
    let script = "for i in $(seq 50); do peer tcp $(nslookup -type=a web. | grep -o -m1 '10.35.*') 80 || echo failed; done";
    let failed = cluster.exec(2, "web", &["sh", "-c", script]).matches("failed").count();
    cluster.lab().lose(&[]);
    [failed as f64 * 2.0].into_iter().collect()
}

/// Returns when the last of six seconds of requests has begun that then failed.
fn last_failure(client: u32, address: &str) -> f64 {
    let (start, to) = (Instant::now(), &format!("{address}:80"));
    thread::scope(|scope| {
        let all = Vec::from_iter((0..120).map(|_| {
            thread::sleep(Duration::from_millis(50));
            let began = start.elapsed().as_secs_f64();
            scope.spawn(move || requests(client, to, 1).err().map(|_| began))
        }));
        all.into_iter().filter_map(|it| it.join().expect("no panic")).fold(0.0, f64::max)
    })
}

fn breaks_under_strain(cluster: &dyn Cluster, seconds: u64) -> usize {
    let logs = || cluster.lab().hosts().map(|it| fs::read_to_string(it.log()).expect("a log"));
    let breaks = || logs().map(|it| it.matches("health=Broken").count()).sum::<usize>();
    let (before, is_over) = (breaks(), AtomicBool::new(false));
    assert!(before > 0, "the earlier cuts are not in the log");
    cluster.lab().lose(&CUT.map(|(from, to, _)| (from, to, "numgen random mod 20 0")));
    thread::scope(|scope| {
        for _ in 0..2 * thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while !is_over.load(Relaxed) {
                    std::hint::spin_loop()
                }
            });
        }
        thread::sleep(Duration::from_secs(seconds));
        is_over.store(true, Relaxed);
    });
    breaks() - before
}
