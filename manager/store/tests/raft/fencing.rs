//! Stores that were wiped, rolled back or copied must be excluded without affecting the others.

use std::time::Duration;

use bytes::Bytes;
use weft_manager_store::{Incarnation, Member, MemberError, MemoryDisk, Refusal};

use crate::support::{Cluster, Link, TestStore, eventually};

/// Checks that the cluster still works.
async fn assert_healthy(cluster: &Cluster) {
    cluster.write("healthy").await;
    let leader = cluster.leader().await;
    let alive = tokio::time::timeout(Duration::ZERO, leader.fatal()).await;
    assert!(alive.is_err(), "the leader died: {alive:?}");
}

async fn condemned(store: &TestStore) -> Refusal {
    let condemned = store.condemned();
    eventually("the store is excluded", || condemned.borrow().is_some()).await;
    condemned.borrow().clone().expect("just seen")
}

#[tokio::test(start_paused = true)]
async fn a_wiped_manager_is_refused_without_affecting_the_leader() {
    let mut cluster = Cluster::of(3).await;
    cluster.write("line").await;
    let victim = cluster.follower().await;
    let expected = cluster.store(victim).boot().incarnation;
    cluster.kill(victim).await;
    let wiped = cluster.start_on(victim, MemoryDisk::default()).await;
    let shown = wiped.boot().incarnation;
    assert_ne!(expected, shown);
    let reason = condemned(&wiped).await;
    assert_eq!(reason, Refusal::IncarnationChanged { number: victim, expected, shown });
    assert_healthy(&cluster).await;
    let refusals = cluster.leader().await.status().refusals;
    assert_eq!(refusals.get(&victim), Some(&reason), "the leader shows why");
    assert!(wiped.view().texts().is_empty(), "it got nothing");
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_store_from_an_image_before_its_last_start_is_refused() {
    let mut cluster = Cluster::of(3).await;
    let victim = cluster.follower().await;
    let image = cluster.memory(victim).image();
    cluster.kill(victim).await;
    cluster.start(victim).await;
    cluster.replicate("line").await;
    cluster.kill(victim).await;
    let restored = cluster.start_on(victim, image).await;
    let reason = condemned(&restored).await;
    assert!(matches!(reason, Refusal::Copied { number, .. } if number == victim), "{reason}");
    assert_healthy(&cluster).await;
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_store_rolled_back_within_its_last_run_is_refused() {
    let mut cluster = Cluster::of(3).await;
    cluster.replicate("in the image").await;
    let victim = cluster.follower().await;
    let image = cluster.memory(victim).image();
    cluster.replicate("not in the image").await;
    cluster.kill(victim).await;
    let restored = cluster.start_on(victim, image).await;
    let reason = condemned(&restored).await;
    assert!(matches!(reason, Refusal::RolledBack { number, .. } if number == victim), "{reason}");
    assert_healthy(&cluster).await;
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_rolled_back_manager_does_not_help_a_stale_one_to_lead() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await.status().number;
    let stale = cluster.follower().await;
    let victim = 6 - leader - stale;
    let image = cluster.memory(victim).image();
    let first = cluster.write("seen by all").await;
    cluster.settled(first).await;
    // All managers learn the victim's progress with the next heartbeats.
    let told = cluster.store(stale).clone();
    eventually("the third manager has heard", || {
        told.status().remembered.get(&victim).is_some_and(|known| known.mark.index >= first)
    })
    .await;
    cluster.net.isolate(stale);
    cluster.write("seen by two").await;
    cluster.kill(victim).await;
    cluster.kill(leader).await;
    cluster.net.heal();
    let restored = cluster.start_on(victim, image).await;
    condemned(&restored).await;
    // Two of three managers are running, but there must be no leader, because one has lost a
    // committed entry.
    let leads = async {
        while !told.leadership().borrow().is_leader() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    assert!(tokio::time::timeout(Duration::from_secs(2), leads).await.is_err());
    cluster.start(leader).await;
    cluster.write("after").await;
    let texts = cluster.leader().await.view().texts();
    assert_eq!(texts, ["seen by all", "seen by two", "after"]);
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn of_two_copies_one_is_excluded() {
    let mut cluster = Cluster::of(3).await;
    cluster.replicate("line").await;
    let victim = cluster.follower().await;
    let original = cluster.nodes.remove(&victim).expect("runs");
    let image = cluster.memory(victim).image();
    // The copy takes over the address; the original is still running and can send.
    let copy = cluster.start_on(victim, image).await;
    cluster.replicate("to the copy").await;
    let reason = condemned(&original.store).await;
    assert!(matches!(reason, Refusal::OldStart { number, .. } if number == victim), "{reason}");
    assert_eq!(*copy.condemned().borrow(), None);
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_manager_of_another_cluster_is_refused() {
    let cluster = Cluster::of(1).await;
    let mut foreign = Cluster::in_memory(|config| config.cluster_id = "foreign".into());
    foreign.net = cluster.net.clone();
    let stranger = foreign.start(7).await;
    let member =
        Member { number: 7, address: "host-7".into(), incarnation: stranger.boot().incarnation };
    let leader = cluster.leader().await;
    leader.add_learner(member).await.expect("let in by mistake");
    eventually("the stranger's refusal is shown", || {
        matches!(leader.status().refusals.get(&7), Some(Refusal::WrongCluster { .. }))
    })
    .await;
    assert!(matches!(leader.promote(7).await, Err(MemberError::Refused { number: 7, .. })));
    // Invalid bytes get an answer, but not a vote.
    assert!(!leader.handle(7, Bytes::from_static(b"nonsense")).await.is_empty());
    assert_healthy(&cluster).await;
    foreign.close().await;
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_manager_cannot_impersonate_another_one() {
    let mut cluster = Cluster::of(2).await;
    cluster.replicate("line").await;
    let leader = cluster.leader().await.status().number;
    let follower = 3 - leader;
    // The leader's connection authenticates another number than its messages claim.
    let node = cluster.nodes.remove(&leader).expect("runs");
    node.link.proves.store(9, std::sync::atomic::Ordering::SeqCst);
    eventually("the refusal is shown", || {
        let refusals = node.store.status().refusals;
        refusals.get(&follower) == Some(&Refusal::WrongSender { claimed: leader, proved: 9 })
    })
    .await;
    node.store.shutdown().await;
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_number_cannot_be_reused_for_another_store() {
    let mut cluster = Cluster::of(1).await;
    let store = cluster.learn(2).await;
    let incarnation = store.boot().incarnation;
    let leader = cluster.leader().await;
    let member = |incarnation| Member { number: 2, address: "host-2".into(), incarnation };
    assert_eq!(leader.add_learner(member(incarnation)).await, Ok(()), "asked twice");
    let other = Incarnation(incarnation.0 ^ 1);
    assert_eq!(
        leader.add_learner(member(other)).await,
        Err(MemberError::AlreadyMember { number: 2, incarnation })
    );
    cluster.close().await;
}

#[tokio::test]
async fn a_directory_of_another_manager_is_not_opened() {
    let mut cluster = Cluster::on_disk(|_| {}).grown(1).await;
    cluster.kill(1).await;
    let home = cluster.home.as_ref().expect("on disk").path().join("1");
    let link = Link::new(2, cluster.net.clone());
    let config = weft_manager_store::StoreConfig::new(home, 2, "test", 5);
    let error = TestStore::open(config, link).await.expect_err("refused");
    let text = format!("{:?}", error);
    assert!(text.contains("Foreign"), "{text}");
}
