//! The processor use of an idle manager that has many services, a receiver of alerts and a scraper.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use weft_tests::{Lab, Webhook};

use crate::{
    cluster::Cluster as _, figure::Bench, image, memory::milliseconds, ours::Ours, stack,
    stats::Sample,
};

const SCRAPE_INTERVAL: Duration = Duration::from_secs(15);
const SCRAPES: u32 = 4;
const ROUNDS: usize = 2;

pub fn run(bench: &Bench) {
    let cluster = &Ours::daemons_in(
        image::release(),
        Lab::new("bench-idle", 2),
        &["--metrics-addr", "127.0.0.1:9323"],
    );
    cluster.join(1);
    let host = cluster.lab().host(1);
    stack::deploy(cluster, 300, |_| 2);
    host.cli("route create -d --no-tls shop.test big_s0:80").ok();
    let measure = |scrape: &dyn Fn()| {
        sleep(SCRAPE_INTERVAL);
        Sample::from_iter((0..ROUNDS).map(|_| {
            let began = Instant::now();
            let before = milliseconds(cluster.daemons(1)[0]);
            for _ in 0..SCRAPES {
                scrape();
                sleep(SCRAPE_INTERVAL);
            }
            (milliseconds(cluster.daemons(1)[0]) - before) / began.elapsed().as_secs_f64() / 10.0
        }))
    };
    let alone = measure(&|| ());
    let _webhook = Webhook::new(cluster.lab().outside_pid());
    host.cli(&format!("alert add ops http://{}/", Webhook::ADDRESS)).ok();
    let watched = measure(&|| {
        host.sh("curl -s --noproxy '*' 127.0.0.1:9323/metrics").prints(&["weft_problems"])
    });
    let rows = [
        ("an idle manager with 300 services", alone.show("% of a core")),
        ("with a receiver and a scraper", watched.show("% of a core")),
        ("with against without", watched.ratio_to(&alone).show("")),
    ];
    bench.page.put_alone("idle", &rows);
}
