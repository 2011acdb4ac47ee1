//! Managers with slow disks, or too little processor time to answer at once.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::support::{Cluster, Distance, Write};

const SEEDS: u64 = 2;
/// Time in which the managers must have adapted their timeouts.
const ADAPTED: Duration = Duration::from_secs(30);

async fn three_managers(seed: u64) -> Cluster {
    let mut cluster = Cluster::in_memory(|_| {});
    cluster.first_seed = seed;
    cluster.grown(3).await
}

fn set_sync_time(cluster: &Cluster, takes: Duration) {
    for number in 1..=3 {
        cluster.memory(number).set_sync_time(takes);
    }
}

async fn cut_power(cluster: &mut Cluster) {
    cluster.kill_all().await;
    for number in 1..=3 {
        cluster.start(number).await;
    }
}

/// Checks that one leader reads and writes without an error, for longer than a delay is remembered.
async fn assert_steady(cluster: &Cluster, case: &str) {
    let leader = cluster.leader().await;
    let mut leadership = leader.leadership();
    leadership.mark_unchanged();
    for round in 0..35 {
        let written = leader.propose(Write("steady".into())).await;
        assert!(written.is_ok(), "{case}, round {round}: {written:?}");
        let read = leader.read_barrier().await;
        assert!(read.is_ok(), "{case}, round {round}: {read:?}");
        sleep(Duration::from_millis(round % 7 * 600)).await;
    }
    assert!(!leadership.has_changed().expect("runs"), "{case}: the leadership has changed");
}

#[tokio::test(start_paused = true)]
async fn managers_with_slow_disks_keep_a_leader_after_a_power_cut() {
    for millis in [300, 1000] {
        for seed in 0..SEEDS {
            let mut cluster = three_managers(seed).await;
            set_sync_time(&cluster, Duration::from_millis(millis));
            cut_power(&mut cluster).await;
            sleep(ADAPTED).await;
            assert_steady(&cluster, &format!("syncs of {millis} ms, seed {seed}")).await;
            cluster.close().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn managers_that_answer_late_keep_a_leader_after_a_power_cut() {
    for seed in 0..SEEDS {
        let mut cluster = three_managers(seed).await;
        cluster.net.set_distance(Distance { delay: Duration::from_millis(210), rate: 0 });
        cut_power(&mut cluster).await;
        sleep(ADAPTED).await;
        assert_steady(&cluster, &format!("seed {seed}")).await;
        cluster.close().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_goes_on_when_the_disks_become_slow() {
    for seed in 0..SEEDS {
        let cluster = three_managers(seed).await;
        set_sync_time(&cluster, Duration::from_secs(1));
        let slowed = Instant::now();
        while slowed.elapsed() < ADAPTED {
            cluster.write("adapting").await;
        }
        assert_steady(&cluster, &format!("seed {seed}")).await;
        cluster.close().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_leader_is_replaced_while_the_disks_are_slow_and_quickly_afterwards() {
    for seed in 0..SEEDS {
        let mut cluster = three_managers(seed).await;
        set_sync_time(&cluster, Duration::from_millis(500));
        cut_power(&mut cluster).await;
        sleep(ADAPTED).await;
        let slow = failover(&mut cluster).await;
        assert!(slow < Duration::from_secs(15), "seed {seed}: replaced after {slow:?}");

        set_sync_time(&cluster, Duration::ZERO);
        sleep(Duration::from_secs(65)).await;
        let quick = failover(&mut cluster).await;
        assert!(quick < Duration::from_secs(2), "seed {seed}: replaced after {quick:?}");
        cluster.close().await;
    }
}

/// Kills the leader, and returns the simulated time until the next write.
async fn failover(cluster: &mut Cluster) -> Duration {
    let old = cluster.leader().await.status().number;
    cluster.kill(old).await;
    let died = Instant::now();
    cluster.write("after").await;
    let took = died.elapsed();
    cluster.start(old).await;
    took
}
