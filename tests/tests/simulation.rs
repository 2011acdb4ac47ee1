//! Simulates whole clusters, with one process per seed.
//!
//! A failed run prints the command that repeats it. `WEFT_SOAK=1` runs more and longer simulations.

use std::process::{Command, Stdio};

/// Seeds without `WEFT_SOAK`.
const SEEDS: u64 = 50;
/// Seeds in a soak.
const SOAK: u64 = 1_000;
/// Seeds in which a node or a task fails at a rare moment of a replacement.
const RARE_ROLLOUTS: [u64; 9] = [119, 274, 429, 537, 593, 597, 961, 1318, 1425];
/// Tests that share the seeds.
const BATCHES: u64 = 5;
/// Lines of a failed run that are shown.
const LAST_LINES: usize = 60;
/// Environment variable with the seed.
const SEED: &str = "WEFT_SEED";
/// Name of the test that runs a single seed.
const ONE: &str = "one_seed";

/// Events that must occur in at least one run, so that their handling is tested.
const MUST_HAPPEN: [&str; 33] = [
    "dies: Killed",
    "dies: PowerCut",
    "is paused",
    "is resumed",
    "cut off",
    "cut from",
    "distant: false",
    "distant: true",
    "disk sync takes",
    "kernel operations fail at random",
    "removed manually: ",
    "is no longer the leader",
    ": done, tries 2",
    ": refused, ",
    "promote ",
    "demote ",
    "is a manager now",
    "is a worker now",
    "drain ",
    "activate ",
    "is wiped",
    "is a new node",
    "roll back ",
    "detach ",
    "is closed",
    "rotate the key of ",
    "a key is rotated",
    "all kernel operations fail",
    "the cluster has converged",
    "drill: power cut",
    "drill: read",
    "drill: upgrade",
    "drill: recovery",
];

/// The same for the simulation of the controllers, with the cases that its invariants distinguish.
const MUST_ROLL_OUT: [&str; 21] = [
    "good release",
    "bad release",
    "rollback",
    "scale",
    "constraint",
    "drain",
    "pause",
    "label",
    "reboot",
    "cut cable",
    "leader change",
    "overlap",
    "handover",
    "bad handover",
    "repair in a trial",
    "eviction",
    "switched",
    "drained volume",
    "early failure",
    "late failure",
    "removal",
];

/// Runs a seed in a separate process, and returns its output and whether it succeeded.
fn run(seed: u64) -> (String, bool) {
    let own = std::env::current_exe().expect("this program has a path");
    // In a soak, the seeds should not delay the labs.
    let output = Command::new("nice")
        .args(["-n", if weft_tests::soak() { "19" } else { "0" }])
        .arg(own)
        .args([ONE, "--exact", "--ignored", "--nocapture", "--test-threads=1"])
        .env(SEED, seed.to_string())
        .stdin(Stdio::null())
        .output()
        .expect("this program can be started");
    let text = String::from_utf8_lossy(&output.stdout).into_owned()
        + &String::from_utf8_lossy(&output.stderr);
    // A task of a simulated daemon that panics does not end the process.
    let is_good = output.status.success() && !text.contains("panicked at");
    (text, is_good)
}

fn command(seed: u64) -> String {
    let length = if weft_tests::soak() { "WEFT_SOAK=1 " } else { "" };
    format!(
        "{length}{SEED}={seed} cargo test --workspace --test simulation -- {ONE} --exact --ignored \
         --nocapture"
    )
}

#[test]
#[ignore = "child: the other tests run it with a seed in WEFT_SEED"]
fn one_seed() {
    let seed = std::env::var(SEED).ok().and_then(|text| text.parse().ok()).unwrap_or(1);
    // Keeps a call that bypasses the simulated network off the real one. Only root may do this.
    let _ = nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET);
    let ending = weft_tests::sim::run(seed, |line| println!("{line}"));
    println!("seed {seed}: {}", ending.figures);
    assert!(ending.violations.is_empty(), "seed {seed}: {:#?}", ending.violations);
}

/// Runs a batch of seeds one after the other. The batches run in parallel.
fn batch(number: u64) {
    let seeds = if weft_tests::soak() { SOAK } else { SEEDS } / BATCHES;
    let mut missing = Vec::from(MUST_HAPPEN);
    let mut failures = Vec::new();
    for seed in number * seeds + 1..=(number + 1) * seeds {
        let (text, good) = run(seed);
        missing.retain(|what| !text.contains(what));
        if !good {
            let last: Vec<_> = text.lines().rev().take(LAST_LINES).collect();
            last.iter().rev().for_each(|line| println!("{line}"));
            println!("repeat this run: {}", command(seed));
            failures.push(seed);
        }
    }
    assert!(failures.is_empty(), "failed seeds of {seeds}: {failures:?}");
    assert!(missing.is_empty(), "events that never occurred: {missing:?}");
}

#[test]
fn invariants_hold_1() {
    batch(0);
}

#[test]
#[ignore = "soak: further seeds"]
fn invariants_hold_2() {
    batch(1);
}

#[test]
#[ignore = "soak: further seeds"]
fn invariants_hold_3() {
    batch(2);
}

#[test]
#[ignore = "soak: further seeds"]
fn invariants_hold_4() {
    batch(3);
}

#[test]
#[ignore = "soak: further seeds"]
fn invariants_hold_5() {
    batch(4);
}

/// Runs the controllers' simulation with all seeds, or with the one in `WEFT_SEED` and its trace.
#[test]
fn rollouts_keep_the_rules() {
    let one = std::env::var(SEED).ok().and_then(|text| text.parse().ok());
    let last = if weft_tests::soak() { SOAK } else { SEEDS };
    let mut missing = Vec::from(MUST_ROLL_OUT);
    let all = || (1..=last).chain(RARE_ROLLOUTS).collect();
    for seed in one.map_or_else(all, |seed| vec![seed]) {
        let report = weft_tests::sim::rollouts::run(seed);
        if one.is_some() {
            report.trace.iter().for_each(|line| println!("{line}"));
        }
        let first = report.violations.first();
        assert!(first.is_none(), "{first:?}; {SEED}={seed} prints the trace");
        missing.retain(|kind| !report.counts.contains_key(kind));
    }
    assert!(one.is_some() || missing.is_empty(), "events that never occurred: {missing:?}");
}

#[test]
#[ignore = "soak: runs a seed twice"]
fn runs_with_the_same_seed_are_identical() {
    let seed = 4;
    let ((first, _), (second, _)) = (run(seed), run(seed));
    let events = |text: &str| -> Vec<String> {
        // The test harness prints the elapsed time.
        text.lines().filter(|line| !line.starts_with("test ")).map(str::to_owned).collect()
    };
    let (first, second) = (events(&first), events(&second));
    assert!(first.len() > 100, "too few events: {first:#?}");
    let length = first.len().max(second.len());
    let differs = (0..length).find(|line| first.get(*line) != second.get(*line));
    if let Some(line) = differs {
        panic!("line {line} differs: {:?} and {:?}", first.get(line), second.get(line));
    }
}

/// Deterministic replacement of the system's random numbers in a process that runs a seed.
///
/// Tokio randomizes its scheduling with the standard library, which calls `getrandom` and prefers a
/// definition in the program. Without a seed, the kernel is asked as usual.
mod entropy {
    use std::{cell::Cell, ffi::c_void};

    thread_local! {
        /// State of each thread, so that the order of the threads does not matter.
        static STATE: Cell<Option<u64>> = const { Cell::new(None) };
    }

    fn next(state: u64) -> u64 {
        // SplitMix64 (Steele, Lea and Flood, 2014).
        let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Replaces the function of libc: see getrandom(2).
    #[unsafe(no_mangle)]
    extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: u32) -> isize {
        let seed = std::env::var(super::SEED).ok().and_then(|text| text.parse::<u64>().ok());
        let Some(seed) = seed else {
            // SAFETY: the arguments are those of the caller, with the same meaning.
            let got =
                unsafe { nix::libc::syscall(nix::libc::SYS_getrandom, buffer, length, flags) };
            return isize::try_from(got).unwrap_or(-1);
        };
        // SAFETY: the caller owns `length` bytes there, by the contract of the function.
        let bytes = unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length) };
        STATE.with(|state| {
            for chunk in bytes.chunks_mut(8) {
                let now = state.get().unwrap_or(seed).wrapping_add(0x9e37_79b9_7f4a_7c15);
                state.set(Some(now));
                chunk.copy_from_slice(&next(now).to_le_bytes()[..chunk.len()]);
            }
        });
        isize::try_from(length).unwrap_or(-1)
    }
}
