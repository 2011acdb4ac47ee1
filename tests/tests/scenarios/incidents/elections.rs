//! Alerts while the leader keeps changing.

use std::time::{Duration, Instant};

use weft_tests::{TIMEOUT, eventually};

use super::stage::Stage;

/// Long enough to see a problem, and less than half of the time after which it is told.
const TERM: Duration = Duration::from_secs(12);

/// Stalls the daemon of the leader until another manager leads, and returns that one.
fn replace_leader(stage: &Stage, leader: usize) -> usize {
    stage.lab.host(leader).freeze(true);
    let next = eventually("another manager leads", TIMEOUT, || {
        let next = stage.lab.leader(leader % 3 + 1)?;
        (next != leader).then_some(next).ok_or_else(|| format!("n{leader} still leads"))
    });
    stage.lab.host(leader).freeze(false);
    next
}

#[test]
#[ignore = "soak: waits for an alert"]
fn problem_is_told_although_no_leader_lasts() {
    let stage = Stage::new(3, 0);
    stage.weft("service create -d --name stuck --constraint node.hostname==none $image site").ok();
    let mut leader = stage.lab.leader(1).unwrap();
    let mut elected = Instant::now();
    eventually("the problem is told", 15 * TERM, || {
        if elected.elapsed() >= TERM {
            leader = replace_leader(&stage, leader);
            elected = Instant::now();
        }
        let open = stage.webhook.open();
        let is_told = open.iter().any(|alert| alert.subject == "service stuck");
        is_told.then_some(()).ok_or_else(|| format!("{open:#?}"))
    });
}
