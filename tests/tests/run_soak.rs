//! Creates and removes many containers and networks. Nothing may be left, and the daemon's memory
//! must not grow.
#![forbid(unsafe_code)]

use weft_tests::{Host, Lab, Snapshot, soak, weft_binary};

/// Number of cycles in a normal run and in a soak.
const CYCLES: (usize, usize) = (200, 10_000);
/// Cycles before the measurement, in which the daemon allocates its permanent memory.
const WARM: usize = 100;
/// Concurrent cycles.
const WORKERS: usize = 4;
/// Maximum growth of the daemon in kB, for any number of cycles: freed memory that the allocator
/// keeps, and the log before it is compacted.
const GROWTH: u64 = 24 * 1024;

/// Returns the resident memory of a host's daemon in kB.
fn memory(host: &Host) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", host.pid()));
    let status = status.expect("the daemon runs");
    let line =
        status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("the status has VmRSS");
    line.trim_end_matches("kB").trim().parse().expect("a number")
}

/// Runs `count` cycles in parallel: three short containers for each longer one with its own
/// network. Stops at the first failing command.
fn run_cycles(lab: &Lab, count: usize) {
    let (weft, image) = (weft_binary().display().to_string(), lab.image());
    let each = count / WORKERS;
    let worker = format!(
        "for i in $(seq {each}); do \
           if [ $((i % 4)) -gt 0 ]; then {weft} run --rm --network shop {image} true; continue; fi; \
           {weft} network create net$w; \
           {weft} run -d --name c$w --network shop -p 80 {image} sleep 1000000; \
           {weft} network connect net$w c$w; {weft} network disconnect net$w c$w; \
           {weft} rm -f c$w; {weft} network rm net$w; \
         done"
    );
    let script = format!(
        "pids=; for w in $(seq {WORKERS}); do (set -e; {worker}) >/dev/null & pids=\"$pids $!\"; done; \
         for pid in $pids; do wait $pid; done"
    );
    lab.host(1).sh(&script).ok();
}

/// Takes a snapshot of the kernel after all changes have taken effect: a bridge loses its carrier a
/// moment later.
fn settled(host: &Host) -> Snapshot {
    host.eventually("no bridge has a carrier", 10, |host| {
        let links = host.sh("ip -o link show type bridge").text()?;
        if links.contains("state UP") { Err(links) } else { Ok(()) }
    });
    host.snapshot()
}

#[test]
#[ignore = "soak: runs hundreds of containers"]
fn many_containers_leave_nothing_and_do_not_grow_the_daemon() {
    let lab = Lab::alone("soak", 1);
    let host = lab.host(1);
    host.weft(&["network", "create", "shop"]).ok();
    run_cycles(&lab, WARM);
    host.has_nothing_left("the first containers");
    let (before, early) = (settled(host), memory(host));
    let cycles = if soak() { CYCLES.1 } else { CYCLES.0 };
    let fifth = (cycles - WARM) / 5;
    run_cycles(&lab, fifth);
    eprintln!("daemon memory: {} kB after {} cycles", memory(host), WARM + fifth);
    run_cycles(&lab, cycles - WARM - fifth);
    assert_eq!(host.weft(&["ps", "-aq"]).ok(), "");
    host.has_nothing_left("all containers");
    assert_eq!(before.changes(&settled(host)), Vec::<String>::new());
    let late = memory(host);
    eprintln!("daemon memory: {early} kB after {WARM} cycles, {late} kB after {cycles} cycles");
    assert!(
        late < early + GROWTH,
        "daemon memory grew from {early} kB to {late} kB in {cycles} cycles"
    );
}
