//! Random faults in simulated time: acknowledged writes are never lost, all managers agree, and
//! each seed is reproducible.

use std::time::Duration;

use proptest::prelude::*;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use weft_manager_store::StoreConfig;

use crate::support::{Cluster, Write};

const STEPS: usize = 40;
/// Number of runs in one test; set the environment variable `WEFT_SIMULATIONS` for more.
const RUNS: u32 = 16;

fn eager(config: &mut StoreConfig) {
    config.limits.snapshot_after = 15;
    config.limits.keep = 4;
    config.deadline = Duration::from_millis(700);
}

#[derive(Debug, PartialEq)]
struct RunResult {
    events: Vec<String>,
    lines: Vec<String>,
    took: Duration,
}

async fn run(seed: u64) -> RunResult {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::in_memory(eager);
    cluster.first_seed = seed;
    let begun = tokio::time::Instant::now();
    let mut cluster = cluster.grown(3).await;
    for number in 1..=3 {
        cluster.memory(number).set_sync_time(Duration::from_micros(rng.random_range(0..4000)));
    }
    let mut events = Vec::new();
    let mut acknowledged: Vec<String> = Vec::new();
    for step in 0..STEPS {
        let victim = rng.random_range(1..=3);
        match rng.random_range(0..14) {
            0 => {
                cluster.kill(victim).await;
                cluster.start(victim).await;
                events.push(format!("{step}: power cut at {victim}"));
            }
            1 => {
                cluster.net.isolate(victim);
                events.push(format!("{step}: {victim} cut off"));
            }
            2 => cluster.net.heal(),
            3 => cluster.net.inject_faults(rng.random()),
            4 => cluster.net.stop_faults(),
            5 => {
                let store = cluster.store(victim);
                if store.read_barrier().await.is_ok() {
                    let seen = store.view().texts();
                    let missed: Vec<_> =
                        acknowledged.iter().filter(|line| !seen.contains(line)).collect();
                    assert!(missed.is_empty(), "seed {seed}: {victim} read without {missed:?}");
                    events.push(format!("{step}: {victim} reads {}", seen.len()));
                }
            }
            6 => tokio::time::sleep(Duration::from_millis(rng.random_range(1..900))).await,
            _ => {
                let line = format!("{step}");
                let result = cluster.store(victim).propose(Write(line.clone())).await;
                events.push(format!("{step}: {victim} says {result:?}"));
                acknowledged.extend(result.is_ok().then_some(line));
            }
        }
    }
    cluster.net.heal();
    cluster.net.stop_faults();
    cluster.replicate("the end").await;
    let lines = cluster.store(1).view().texts();
    for number in 2..=3 {
        assert_eq!(cluster.store(number).view().texts(), lines, "seed {seed}: {events:#?}");
    }
    for line in &acknowledged {
        assert!(lines.contains(line), "seed {seed} lost {line}: {lines:?} {events:#?}");
    }
    for node in cluster.nodes.values() {
        assert_eq!(node.store.status().condemned, None, "seed {seed}: an honest store refused");
    }
    cluster.close().await;
    RunResult { events, lines, took: begun.elapsed() }
}

fn simulate(seed: u64) -> RunResult {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .expect("a runtime");
    runtime.block_on(run(seed))
}

#[test]
fn a_seed_is_reproducible() {
    for seed in [3, 100] {
        assert_eq!(simulate(seed), simulate(seed), "seed {seed}");
    }
    assert_ne!(simulate(3).events, simulate(4).events);
}

fn runs() -> ProptestConfig {
    let asked = std::env::var("WEFT_SIMULATIONS").ok().and_then(|asked| asked.parse().ok());
    // Shrinking a seed makes no sense; the message contains it.
    ProptestConfig {
        cases: asked.unwrap_or(RUNS),
        max_shrink_iters: 0,
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

proptest! {
    #![proptest_config(runs())]

    #[test]
    fn nothing_acknowledged_is_lost(seed: u64) {
        simulate(seed);
    }
}
