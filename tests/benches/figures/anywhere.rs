//! Encrypted networks between nodes behind NAT, beside Nebula on the same hosts.

mod end;
mod nebula;

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use weft_tests::{Lab, Nat, Site, eventually};

use self::{
    end::{End, answered},
    nebula::Nebula,
};
use crate::{
    cluster::{Cluster, PATIENCE},
    figure::Bench,
    ours::Ours,
    stats::Sample,
};

const KINDS: [Nat; 9] = {
    use Nat::*;
    [Open, Firewall, OneToOne, Forwarded, Home, HomeUnfiltered, Symmetric, Double, NoUdp]
};
const TIME_TO_PUNCH: Duration = Duration::from_secs(5);
const RUNS: usize = 3;

/// Hosts of the small lab, after its two relays.
const HOME: usize = 3;
const OTHER_HOME: usize = 4;
const SYMMETRIC: usize = 5;
const OFFICE: usize = 6;

pub fn run(bench: &Bench) {
    let mut rows = matrix(bench);
    let ours = Ours::started("paths", OFFICE);
    let sites = place(ours.lab(), HOME, &[Nat::Home, Nat::Home, Nat::Symmetric, Nat::NoUdp]);
    let ends = serve(&ours);
    ours.cli(1, &["node", "update", "--relay", "n2"]).ok();
    rows.extend(flows(bench, &ours, &ends));
    rows.extend(outages(&ours, &sites, &ends));
    rows.push(changes(&ours, &ends));
    let method = format!(
        "A pair is direct if it answers with the relay cut off, {TIME_TO_PUNCH:?} after the tasks or Nebula have \
         started. Flows and pauses: {RUNS} runs; a pause is the longest wait for an echo on one TCP connection, which \
         must survive. Both ends, their routers and the relay share the processors."
    );
    bench.page.put_table("anywhere", &["", "Weft", "Nebula"], &rows, &[method]);
}

fn row(what: &str, ours: impl ToString, peer: Option<impl ToString>) -> [String; 3] {
    [what.to_owned(), ours.to_string(), peer.map(|it| it.to_string()).unwrap_or_default()]
}

/// Moves the hosts from `first` on behind a router each.
fn place<'a>(lab: &'a Lab, first: usize, kinds: &[Nat]) -> Vec<Site<'a>> {
    let site = |(n, nat): (usize, &Nat)| {
        let site = lab.site_of(n, *nat);
        site.add(n);
        site
    };
    (first..).zip(kinds).map(site).collect()
}

/// Forms the cluster, and runs the service `onN` on each host. Host N is at index N - 1.
fn serve(ours: &Ours) -> Vec<End> {
    ours.join(1);
    ours.cli(1, &["network", "create", "-d", "overlay", "-o", "encrypted", "shop"]).ok();
    let hosts = || 1..=ours.lab().hosts().count();
    for n in hosts() {
        ours.cli(1, &["node", "update", "--down-after", "5m", &format!("n{n}")]).ok();
        let flags = ["--constraint", &format!("node.hostname==n{n}")];
        ours.create(&format!("on{n}"), "shop", &flags, &["sh", "-c", "echo up; exec sleep 9999"]);
    }
    let end = |n| {
        let name = format!("on{n}");
        ours.wait_running(&name);
        End { pid: ours.pid(n, &name), address: ours.address(n, &name, "10.") }
    };
    hosts().map(end).collect()
}

/// Returns the hosts of the 45 pairs of kinds.
fn pairs() -> impl Iterator<Item = (usize, usize)> {
    (0..9).flat_map(|one| (one..9).map(move |other| (2 + one, 11 + other)))
}

fn matrix(bench: &Bench) -> Vec<[String; 3]> {
    let ours = Ours::started("matrix", 19);
    let lab = ours.lab();
    let _sites = place(lab, 2, &KINDS.repeat(2));
    let peer = bench.with_peer().then(|| count_pairs(lab, &Nebula::start(lab).ends));
    let (connected, direct) = count_pairs(lab, &serve(&ours));
    let works = |(from, to): &(usize, usize)| {
        let [from, to] = [from, to].map(|n| format!("on{n}"));
        ours.cli(1, &["exec", &from, "ping", "-c1", "-W2", &to]).text().is_ok()
            && ours.cli(1, &["service", "logs", "--raw", &to]).is("up").is_ok()
    };
    vec![
        row("of 45 pairs: connected", connected, peer.map(|it| it.0)),
        row("direct", direct, peer.map(|it| it.1)),
        row("with ping by name, `exec` and `logs`", pairs().filter(works).count(), None::<u8>),
    ]
}

/// Returns the number of pairs that answer, and of those that do so without the relay.
fn count_pairs(lab: &Lab, ends: &[End]) -> (usize, usize) {
    let count = |flags| {
        let pings = Vec::from_iter(pairs().map(|(a, b)| ends[a - 1].ping(&ends[b - 1], flags)));
        pings.into_iter().map(answered).filter(|count| *count > 0).count()
    };
    let start = Instant::now();
    count("-i0.2 -w4");
    sleep(TIME_TO_PUNCH.saturating_sub(start.elapsed()));
    lab.cut(1);
    let direct = count("-c1 -W0.5");
    lab.heal();
    (count("-c1 -w10"), direct)
}

/// Waits until the path from the home to a host begins with `wanted`, and returns it.
fn path(ours: &Ours, to: usize, wanted: &str) -> String {
    let args = ["node", "links", "-f", &format!("name=n{to}"), "--format", "{{.Path}}"];
    eventually(&format!("the path to n{to} is {wanted}"), PATIENCE, || {
        let path = ours.cli(HOME, &args).text()?;
        if path.starts_with(wanted) { Ok(path) } else { Err(path) }
    })
}

fn flows(bench: &Bench, ours: &Ours, ends: &[End]) -> Vec<[String; 3]> {
    let nebula = bench.with_peer().then(|| Nebula::start(ours.lab()));
    let kinds = [
        ("one flow from a home: to an open node", 2, "direct"),
        ("to another home", OTHER_HOME, "direct, punched"),
        ("through a relay", SYMMETRIC, "relay"),
        ("through a relay, with TLS on one side", OFFICE, "relay"),
    ];
    let mut rates = kinds.map(|_| (Sample::default(), Sample::default()));
    for _ in 0..RUNS {
        for ((_, to, wanted), (own, peer)) in kinds.into_iter().zip(&mut rates) {
            path(ours, to, wanted);
            own.add(ends[HOME - 1].flow(&ends[to - 1]));
            if let Some(Nebula { ends, .. }) = nebula.as_ref().filter(|_| to != OFFICE) {
                peer.add(ends[HOME - 1].flow(&ends[to - 1]));
            }
        }
    }
    let rows = kinds.iter().zip(rates).map(|((what, to, _), (own, peer))| {
        row(what, own.show("Gbit/s"), (*to != OFFICE).then(|| peer.show("Gbit/s")))
    });
    rows.collect()
}

fn outages(ours: &Ours, sites: &[Site<'_>], ends: &[End]) -> [[String; 3]; 2] {
    let (mut lost, mut forgotten) = (Sample::default(), Sample::default());
    let pause = |event: &dyn Fn()| ends[HOME - 1].pause(&ends[SYMMETRIC - 1], event);
    for _ in 0..RUNS {
        let relay = if path(ours, SYMMETRIC, "relay").starts_with("relay n1") { 1 } else { 2 };
        lost.add(pause(&|| ours.lab().cut(relay)));
        ours.lab().heal();
        forgotten.add(pause(&|| sites.iter().for_each(Site::forget)));
    }
    [("pause: the relay is lost", lost), ("the routers forget their mappings", forgotten)]
        .map(|(what, seconds)| row(what, seconds.show("s"), None::<u8>))
}

fn changes(ours: &Ours, ends: &[End]) -> [String; 3] {
    let home = ours.lab().host(HOME);
    let rule = format!("ip saddr 10.99.0.{} drop", 200 + OTHER_HOME);
    let chain = format!("chain in {{ type filter hook input priority 0; {rule}; }}");
    home.sh(&format!("nft 'table ip apart {{ {chain}; }}'")).ok();
    path(ours, OTHER_HOME, "relay");
    let ping = |flags| ends[HOME - 1].ping(&ends[OTHER_HOME - 1], flags);
    answered(ping("-c1 -w20"));
    // Punching is repeated every 40 s.
    let mut pings = ping("-c1000 -i0.045");
    ours.cli(1, &["node", "update", "--rotate-key", &home.name()]).ok();
    let format = "{{.Tunnel.Generation}}/{{.Tunnel.Rotation}}";
    eventually("the key is replaced", PATIENCE, || {
        ours.cli(1, &["node", "inspect", "-f", format, &home.name()]).is("2/idle")
    });
    ours.kill9(1);
    home.sh("nft delete table ip apart").ok();
    path(ours, OTHER_HOME, "direct");
    assert!(matches!(pings.try_wait(), Ok(None)), "the pings ended before the last change");
    let what = "of 1,000 pings lost: new key, manager killed, relay to direct";
    row(what, 1_000 - answered(pings), None::<u8>)
}
