//! Managers in different regions.

use std::time::Duration;

use tokio::time::Instant;

use crate::support::{Cluster, Distance};

/// A line between continents with 20 Mbit/s.
const FAR: Distance = Distance { delay: Duration::from_millis(75), rate: 2_500_000 };

async fn three_regions() -> Cluster {
    let cluster = Cluster::in_memory(|_| {});
    cluster.net.set_distance(FAR);
    cluster.grown(3).await
}

#[tokio::test(start_paused = true)]
async fn managers_of_three_regions_keep_their_leader() {
    let cluster = three_regions().await;
    let term = cluster.leader().await.leadership().borrow().term;
    let started = Instant::now();
    // About the size of the entries of a service with 2,000 replicas.
    let service = "x".repeat(1 << 19);
    for _ in 0..20 {
        cluster.write(&service).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    eprintln!("20 writes took {:?}", started.elapsed());
    assert_eq!(cluster.leader().await.leadership().borrow().term, term, "no election was caused");
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn managers_of_three_regions_replace_a_dead_leader() {
    let mut cluster = three_regions().await;
    for round in 0..10 {
        let old = cluster.leader().await.status().number;
        cluster.kill(old).await;
        let died = Instant::now();
        cluster.write("after").await;
        let took = died.elapsed();
        eprintln!("round {round}: replaced after {took:?}");
        assert!(took < Duration::from_secs(5), "replaced after {took:?}");
        cluster.start(old).await;
    }
    cluster.close().await;
}
