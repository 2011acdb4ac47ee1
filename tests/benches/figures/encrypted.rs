//! Encrypted overlays compared with plain ones and with other programs that encrypt in user space,
//! between containers of two hosts that are connected by one veth pair. All are up at once and take
//! turns.

pub mod path;
mod peers;
pub mod wire;

use weft_tests::Lab;

use crate::{
    cluster::{Cluster, PATIENCE},
    figure::Bench,
    stats::Sample,
};

use path::Path;
use peers::{Peer, Tunnel};
use wire::Offloads;

const SERVICE: &str = "idle";
/// Runs of one TCP flow per path; the paths take turns.
const RUNS: usize = 5;
/// Runs of the other measurements, which vary little.
const FEW: usize = 3;
/// Concurrent flows, as an argument of iperf3.
const FLOWS: &str = "8";
/// Size of UDP packets in bytes, and their bit rate; 0 is unlimited.
const SMALL: (&str, &str) = ("64", "0");
const LARGE: (&str, &str) = ("1300", "3G");
/// Name of the path without encryption.
const PLAIN: &str = "Weft, plain";

/// Results of one path.
#[derive(Default)]
struct Results {
    flow: Sample,
    no_offloads: Sample,
    flows: Sample,
    small: Sample,
    large: Sample,
    round_trip: Sample,
}

/// A path with its name, or the reason why it is missing.
struct NamedPath<'a> {
    name: &'static str,
    path: Result<Path<'a>, String>,
    found: Results,
}

pub fn run(bench: &Bench) {
    let ours = bench.ours_in(wire::lab("bench-encrypted"), 1);
    let encrypted = prepare(&*ours, "encrypted", "10.72.0.0/24", "10.72.0.", &["-o", "encrypted"]);
    let encrypted = match encrypted {
        Ok(path) => path,
        Err(said) => {
            eprintln!("error: cannot create the encrypted overlay: {said}");
            return;
        }
    };
    let packets = wire::count_unencrypted(ours.lab(), || encrypted.round_trip());
    assert_eq!(packets, 0, "packets of the encrypted overlay were sent unencrypted");
    // Only now, because the probes of a plain network would be counted above.
    let plain = prepare(&*ours, "plain", "10.71.0.0/24", "10.71.0.", &[]);
    let plain = plain.expect("a plain overlay works");
    let packets = wire::count_unencrypted(ours.lab(), || plain.round_trip());
    assert!(packets > 0, "no packets of the plain overlay were counted");
    let labs = bench.with_peer().then(|| peers::lab("bench-encrypted-peers"));
    let tunnels: Vec<(Peer, Result<Tunnel<'_>, String>)> =
        labs.iter().flat_map(|lab| Peer::ALL.map(|peer| (peer, Tunnel::new(lab, peer)))).collect();
    let mut paths =
        vec![NamedPath::new("Weft, encrypted", Ok(encrypted)), NamedPath::new(PLAIN, Ok(plain))];
    for (peer, tunnel) in &tunnels {
        let path = tunnel.as_ref().map_err(Clone::clone).and_then(Tunnel::path);
        paths.push(NamedPath::new(peer.name(), path));
    }
    let all: Vec<&Lab> = [ours.lab()].into_iter().chain(&labs).collect();
    measure(&mut paths, &all);
    report(bench, &paths);
}

impl<'a> NamedPath<'a> {
    fn new(name: &'static str, path: Result<Path<'a>, String>) -> Self {
        if let Err(said) = &path {
            eprintln!("skipped {name}: {said}");
        }
        Self { name, path, found: Results::default() }
    }
}

/// Creates a network with a container on each host, and returns the path between them.
fn prepare<'a>(
    cluster: &'a dyn Cluster,
    name: &str,
    subnet: &str,
    prefix: &str,
    flags: &[&str],
) -> Result<Path<'a>, String> {
    let mut args = vec!["network", "create", "-d", "overlay", "--subnet", subnet];
    args.extend(flags);
    args.push(name);
    cluster.cli(1, &args).text()?;
    let service = format!("{SERVICE}-{name}");
    cluster.create(&service, name, &["--mode", "global"], &["sleep", "1000000"]);
    cluster.wait_running(&service);
    let pids = [1, 2].map(|host| pid(cluster, host, &service));
    Path::new(cluster.lab(), pids, &cluster.address(1, &service, prefix))
}

/// Returns the first process of the container of a service on a host.
fn pid(cluster: &dyn Cluster, host: usize, service: &str) -> u32 {
    weft_tests::eventually("the container runs", PATIENCE, || {
        let id = cluster.container(host, service)?;
        let text = cluster.cli(host, &["inspect", "--format", "{{.State.Pid}}", &id]).text()?;
        // The PID is 0 until the container has started.
        let pid = text.parse().map_err(|error| format!("{error}: {text}"))?;
        if pid == 0 { Err(format!("{id} has no process")) } else { Ok(pid) }
    })
}

fn measure(paths: &mut [NamedPath<'_>], labs: &[&Lab]) {
    let all = |wire| labs.iter().for_each(|lab| wire::set_offloads(lab, wire));
    all(Offloads::On);
    measure_in_turns(paths, RUNS, |path, found| found.flow.add(path.flow() / 1e9));
    measure_in_turns(paths, FEW, |path, found| found.flows.add(path.flows(FLOWS) / 1e9));
    measure_in_turns(paths, FEW, |path, found| {
        found.small.add(path.packets(SMALL.0, SMALL.1) / 1e3)
    });
    measure_in_turns(paths, FEW, |path, found| {
        found.large.add(path.packets(LARGE.0, LARGE.1) / 1e3)
    });
    measure_in_turns(paths, FEW, |path, found| {
        found.round_trip.add(path.round_trip().as_secs_f64() * 1e3)
    });
    all(Offloads::Off);
    measure_in_turns(paths, RUNS, |path, found| found.no_offloads.add(path.flow() / 1e9));
}

/// Runs a measurement `runs` times on each available path, in turns.
fn measure_in_turns(
    paths: &mut [NamedPath<'_>],
    runs: usize,
    once: impl Fn(&Path<'_>, &mut Results),
) {
    for _ in 0..runs {
        for named in &mut *paths {
            if let Ok(path) = &named.path {
                once(path, &mut named.found);
            }
        }
    }
}

fn report(bench: &Bench, paths: &[NamedPath<'_>]) {
    let mut notes =
        vec![format!("{RUNS} runs of one flow and {FEW} of the other measurements, in turns.")];
    notes.extend(paths.iter().filter_map(|named| {
        named.path.as_ref().err().map(|said| format!("{} is left out: {said}.", named.name))
    }));
    let head = [
        "",
        "one flow",
        "8 flows",
        "one flow, no offloads",
        "64 bytes",
        "1,300 bytes",
        "round trip",
    ];
    let rows: Vec<Vec<String>> = paths.iter().map(row).collect();
    bench.page.put_table("encrypted", &head, &rows, &notes);
}

/// Formats all results of a path as a table row.
fn row(named: &NamedPath<'_>) -> Vec<String> {
    let found = &named.found;
    vec![
        named.name.to_owned(),
        found.flow.show("Gbit/s"),
        found.flows.show("Gbit/s"),
        found.no_offloads.show("Gbit/s"),
        found.small.show("thousand/s"),
        found.large.show("thousand/s"),
        found.round_trip.show("ms"),
    ]
}
