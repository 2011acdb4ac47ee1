//! Memory of the daemon on a node that is both manager and worker, and of the shims.

use std::fs;

use weft_tests::eventually;

use crate::{
    cluster::{Cluster, PATIENCE},
    figure::Bench,
    report::Row,
    stats::Sample,
};

const NETWORK: &str = "memory";
const SUBNET: &str = "10.34.0.0/24";
const SERVICE: &str = "idle";
const CONTAINERS: &str = "20";
/// Unit of /proc, in MB of 1024 kB.
const KB_OF_MB: f64 = 1024.0;

/// Memory of some processes according to /proc, in MB.
#[derive(Default)]
struct Memory {
    /// Resident memory including all shared pages.
    resident: Sample,
    /// Resident memory, where each shared page is divided by the number of its users.
    proportional: Sample,
    /// Resident memory without files behind it.
    anonymous: Sample,
    shim: Sample,
}

pub fn run(bench: &Bench) {
    let ours = measure(&*bench.ours("bench-memory", 1, 0));
    let peer = bench.peer("bench-memory-peer", 1, 0);
    let peer = peer.map(|peer| measure(&*peer)).unwrap_or_default();
    bench.page.put("memory", "Swarm",
        &[
            Row::ratio("daemon, RSS", "MB", &ours.resident, &peer.resident),
            Row::ratio("daemon, PSS", "MB", &ours.proportional, &peer.proportional),
            Row::ratio("daemon, anonymous", "MB", &ours.anonymous, &peer.anonymous),
            Row::ratio("one shim, PSS", "MB", &ours.shim, &peer.shim),
        ],
        &[format!(
            "One node, manager and worker, {CONTAINERS} containers on an overlay: `VmRSS` and `RssAnon` of \
             /proc/PID/status, `Pss` of /proc/PID/smaps_rollup. The peer's daemon is dockerd and containerd."
        )],
    );
}

fn measure(cluster: &dyn Cluster) -> Memory {
    cluster.network(NETWORK, SUBNET);
    cluster.create(SERVICE, NETWORK, &["--replicas", CONTAINERS], &["sleep", "1000000"]);
    cluster.wait_running(SERVICE);
    settle(cluster);
    let daemons = cluster.daemons(1);
    let sum = |file: &str, field: &str| -> Sample {
        [daemons.iter().filter_map(|pid| megabytes(*pid, file, field)).sum::<f64>()]
            .into_iter()
            .collect()
    };
    let shims = cluster.shims();
    assert_eq!(shims.len().to_string(), CONTAINERS, "one shim for each container");
    Memory {
        resident: sum("status", "VmRSS:"),
        proportional: sum("smaps_rollup", "Pss:"),
        anonymous: sum("status", "RssAnon:"),
        shim: shims.iter().filter_map(|pid| megabytes(*pid, "smaps_rollup", "Pss:")).collect(),
    }
}

/// Waits until the memory of the daemons is stable.
pub fn settle(cluster: &dyn Cluster) {
    /// Consecutive readings that must agree.
    const CALM: usize = 20;
    let read = || {
        cluster.daemons(1).iter().filter_map(|pid| megabytes(*pid, "status", "VmRSS:")).sum::<f64>()
    };
    let (mut last, mut calm) = (0.0, 0);
    eventually("the memory of the daemon is stable", PATIENCE, || {
        let (now, before) = (read(), last);
        last = now;
        // Timers allocate and free a page or two.
        calm = if (now - before).abs() < 0.1 { calm + 1 } else { 0 };
        if calm >= CALM { Ok(()) } else { Err(format!("{before} MB, then {now} MB")) }
    });
}

pub fn megabytes(pid: i32, file: &str, field: &str) -> Option<f64> {
    let text = fs::read_to_string(format!("/proc/{pid}/{file}")).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(field))?;
    line.trim().strip_suffix("kB")?.trim().parse::<f64>().ok().map(|kb| kb / KB_OF_MB)
}

/// Returns the peak of a process's memory, without the pages of files.
pub fn peak(pid: i32) -> Option<f64> {
    Some(megabytes(pid, "status", "VmHWM:")? - megabytes(pid, "status", "RssFile:")?)
}

/// Returns the processor time of a process so far.
pub fn milliseconds(pid: i32) -> f64 {
    let clock = nix::time::clock_getcpuclockid(nix::unistd::Pid::from_raw(pid));
    std::time::Duration::from(clock.and_then(|it| it.now()).expect("the process runs"))
        .as_secs_f64()
        * 1e3
}
