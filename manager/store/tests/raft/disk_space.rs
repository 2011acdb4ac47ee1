//! Full disks: proposals are refused, reads continue, and the store recovers once there is space.

use weft_manager_store::{LogLimits, ProposeError};

use crate::support::{Cluster, TestStore, Write, eventually};

const RESERVE: u64 = 1000;
/// Below the reserve, but enough to accept entries from the leader.
const LOW: u64 = 500;

fn cluster() -> Cluster {
    Cluster::in_memory(|config| config.limits = LogLimits { reserve: RESERVE, ..config.limits })
}

async fn refused(store: &TestStore) -> ProposeError {
    store.propose(Write("refused".into())).await.expect_err("there is no room")
}

#[tokio::test(start_paused = true)]
async fn a_single_manager_with_a_full_disk_still_reads_and_recovers() {
    let cluster = cluster().grown(1).await;
    let store = cluster.store(1).clone();
    cluster.write("before").await;
    for free in [LOW, 0] {
        cluster.memory(1).set_free(free);
        assert_eq!(refused(&store).await, ProposeError::NoRoom { free, reserve: RESERVE });
        assert_eq!(store.no_room(), Some((free, RESERVE)));
        store.read_barrier().await.expect("reads go on");
    }
    cluster.memory(1).set_free(RESERVE);
    cluster.write("after").await;
    assert_eq!(store.view().texts(), ["before", "after"]);
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_with_a_full_disk_transfers_leadership() {
    let cluster = cluster().grown(3).await;
    cluster.write("before").await;
    let full = cluster.leader().await.status().number;
    cluster.memory(full).set_free(LOW);
    let stays_full = cluster.store(full).clone();
    eventually("another one leads", || {
        let now = stays_full.leadership().borrow().clone();
        now.leader.is_some_and(|leader| leader.number != full)
    })
    .await;
    let last = cluster.write("meanwhile").await;
    // The full manager follows the new leader, using its reserve.
    cluster.settled(last).await;
    cluster.memory(full).set_free(0);
    cluster.write("without it").await;
    cluster.memory(full).set_free(RESERVE);
    cluster.replicate("after").await;
    assert_eq!(stays_full.view().texts(), ["before", "meanwhile", "without it", "after"]);
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn without_a_majority_with_disk_space_the_full_disks_are_named() {
    let cluster = cluster().grown(3).await;
    cluster.write("before").await;
    let leader = cluster.leader().await;
    let number = leader.status().number;
    let others: Vec<u64> = (1..=3).filter(|other| *other != number).collect();
    for other in &others {
        cluster.memory(*other).set_free(0);
    }
    // The leader learns of it with the next heartbeats, which continue.
    let mut heard = Err(ProposeError::NoQuorum);
    for n in 0..100 {
        heard = leader.propose(Write(n.to_string())).await;
        if matches!(heard, Err(ProposeError::NoRoomElsewhere { .. })) {
            break;
        }
    }
    assert_eq!(heard, Err(ProposeError::NoRoomElsewhere { managers: others.clone() }));
    leader.read_barrier().await.expect("reads go on");
    cluster.memory(others[0]).set_free(RESERVE);
    cluster.write("after").await;
    for store in cluster.nodes.values() {
        assert_eq!(store.store.condemned().borrow().clone(), None);
    }
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn reads_continue_after_an_election_between_full_disks() {
    let cluster = cluster().grown(3).await;
    cluster.replicate("before").await;
    let old = cluster.leader().await;
    for number in 1..=3 {
        cluster.memory(number).set_free(0);
    }
    let next = old.status().number % 3 + 1;
    old.transfer_leadership(Some(next)).await.expect("votes can be written");
    cluster.store(next).read_barrier().await.expect("reads go on");
    cluster.close().await;
}
