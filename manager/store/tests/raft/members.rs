//! Membership changes and leadership transfer.

use std::time::Duration;

use weft_manager_store::{MemberError, Role};

use crate::support::{Cluster, Distance, eventually};

fn numbers(members: &[weft_manager_store::Member]) -> Vec<u64> {
    members.iter().map(|member| member.number).collect()
}

#[tokio::test(start_paused = true)]
async fn a_learner_replicates_the_log_without_a_vote() {
    let mut cluster = Cluster::of(1).await;
    cluster.learn(2).await;
    cluster.replicate("line").await;
    let leader = cluster.leader().await;
    assert_eq!((numbers(&leader.voters()), numbers(&leader.learners())), (vec![1], vec![2]));
    assert_eq!(cluster.store(2).leadership().borrow().role, Role::Learner);
    cluster.kill(2).await;
    cluster.write("without it").await;
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_learner_far_behind_is_not_promoted() {
    let mut cluster = Cluster::in_memory(|config| config.limits.promote_lag = 3).grown(1).await;
    cluster.learn(2).await;
    cluster.replicate("line").await;
    cluster.net.isolate(2);
    cluster.write_lines(10).await;
    let leader = cluster.leader().await;
    let refused = leader.promote(2).await;
    assert!(
        matches!(refused, Err(MemberError::NotCaughtUp { number: 2, lag, limit: 3 }) if lag >= 10),
        "{refused:?}"
    );
    cluster.net.heal();
    eventually("it catches up", || {
        leader.status().followers.get(&2).is_some_and(|follower| follower.lag == 0)
    })
    .await;
    assert_eq!(leader.promote(2).await, Ok(()));
    assert_eq!(leader.promote(2).await, Ok(()), "asked twice");
    assert_eq!(numbers(&leader.voters()), [1, 2]);
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn members_can_be_demoted_and_removed() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let own = leader.status().number;
    let others: Vec<u64> = (1..=3).filter(|number| *number != own).collect();
    leader.demote(others[0]).await.expect("demotes");
    assert_eq!(numbers(&leader.learners()), [others[0]]);
    leader.remove(others[0]).await.expect("removes a learner");
    leader.remove(others[1]).await.expect("removes a voter");
    assert_eq!((numbers(&leader.voters()), leader.learners().len()), (vec![own], 0));
    assert_eq!(leader.remove(own).await, Err(MemberError::LastVoter { number: own }));
    assert_eq!(leader.remove(8).await, Err(MemberError::NotMember { number: 8 }));
    cluster.nodes.retain(|number, _| *number == own);
    cluster.write("alone").await;
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_removes_itself_transfers_leadership() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let own = leader.status().number;
    leader.remove(own).await.expect("removes itself");
    cluster.nodes.remove(&own);
    cluster.write("after").await;
    assert!(!numbers(&cluster.leader().await.voters()).contains(&own));
    leader.shutdown().await;
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn leadership_is_transferred_on_request() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let own = leader.status().number;
    leader.transfer_leadership(None).await.expect("hands over");
    let next = cluster.leader().await.status().number;
    assert_ne!(next, own);
    assert!(matches!(
        leader.transfer_leadership(None).await,
        Err(MemberError::NotLeader { leader: Some(peer) }) if peer.number == next
    ));
    let chosen = (1..=3).find(|number| *number != next).expect("three managers");
    cluster.leader().await.transfer_leadership(Some(chosen)).await.expect("hands over");
    assert_eq!(cluster.leader().await.status().number, chosen);
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn the_address_of_a_member_can_change() {
    let cluster = Cluster::of(2).await;
    let leader = cluster.leader().await;
    let before = leader.voters()[1].clone();
    leader.set_address(2, "moved".into()).await.expect("changes");
    let after = leader.voters()[1].clone();
    assert_eq!((after.address.as_str(), after.incarnation), ("moved", before.incarnation));
    cluster.replicate("line").await;
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_is_initialized_once() {
    let cluster = Cluster::of(1).await;
    let store = cluster.store(1).clone();
    assert_eq!(store.initialize("again").await, Err(MemberError::AlreadyInitialized));
    cluster.close().await;
    assert_eq!(store.initialize("again").await, Err(MemberError::Closed));
}

/// Gives a follower a new store, as a demotion and a promotion do.
async fn replace_store(cluster: &mut Cluster, number: u64) {
    cluster.leader().await.remove(number).await.expect("removes");
    cluster.kill(number).await;
    cluster.disks.remove(&number);
    cluster.join(number).await;
}

async fn make_leader(cluster: &Cluster, number: u64) {
    let last = cluster.write("before the transfer").await;
    let applied = cluster.store(number).watch();
    eventually("it is up to date", || *applied.borrow() >= last).await;
    cluster.leader().await.transfer_leadership(Some(number)).await.expect("hands over");
    assert_eq!(cluster.leader().await.status().number, number);
}

#[tokio::test(start_paused = true)]
async fn a_new_store_replays_memberships_with_the_previous_store_of_its_leader() {
    let mut cluster = Cluster::of(3).await;
    // More than one message holds, so that the past arrives before the present.
    cluster.write_lines(400).await;
    make_leader(&cluster, 2).await;
    replace_store(&mut cluster, 1).await;
    make_leader(&cluster, 1).await;
    cluster.net.set_distance(Distance { delay: Duration::from_millis(5), rate: 0 });
    replace_store(&mut cluster, 3).await;
    cluster.replicate("after").await;
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_was_away_follows_a_leader_with_a_new_store() {
    let mut cluster = Cluster::of(4).await;
    make_leader(&cluster, 2).await;
    cluster.replicate("seen by all").await;
    cluster.kill(4).await;
    replace_store(&mut cluster, 1).await;
    make_leader(&cluster, 1).await;
    cluster.start(4).await;
    cluster.replicate("after").await;
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_learner_without_the_current_membership_is_not_promoted() {
    let mut cluster = Cluster::of(1).await;
    cluster.learn(2).await;
    cluster.replicate("line").await;
    cluster.net.isolate(2);
    let leader = cluster.leader().await;
    leader.set_address(2, "moved".into()).await.expect("changes");
    cluster.write("after").await;
    let refused = leader.promote(2).await;
    assert!(matches!(refused, Err(MemberError::NotCaughtUp { number: 2, .. })), "{refused:?}");
    cluster.close().await;
}
