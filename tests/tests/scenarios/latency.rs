//! Managers in three regions, with high latency between them.

use std::time::{Duration, Instant};

use weft_tests::{Lab, eventually};

#[test]
#[ignore = "soak: needs the whole machine"]
fn managers_with_high_latency_elect_a_leader_and_create_large_services() {
    let lab = Lab::cluster_with_real_timers("regions", 3, 0);
    // Between two managers: 75 ms in each direction, 20 Mbit/s.
    let _lines: Vec<_> =
        (1..=3).map(|n| lab.distance(n, Duration::from_micros(37_500), 20)).collect();
    let leader = || eventually("a leader", Duration::from_secs(20), || lab.leader(1));
    let first = leader();
    let nowhere = ["--constraint", "node.hostname==nowhere", "--replicas", "2000", "--detach"];
    let image = lab.image();
    let started = Instant::now();
    for name in ["web", "shop", "mail"] {
        let create = ["service", "create", "--name", name];
        lab.host(1).weft(&[&create[..], &nowhere, &[&image, "sleep", "9"]].concat()).ok();
    }
    eprintln!("services created after {:?}", started.elapsed());
    eventually("all tasks are created", Duration::from_secs(60), || {
        let tasks = lab.host(2).cli("service ps -q mail").text()?.lines().count();
        if tasks == 2000 { Ok(()) } else { Err(format!("{tasks} tasks")) }
    });
    eprintln!("tasks created after {:?}", started.elapsed());
    assert_eq!(leader(), first, "the leader has changed");
    lab.host(first).kill9();
    let (other, died) = (first % 3 + 1, Instant::now());
    eventually("writes succeed again", Duration::from_secs(20), || {
        lab.host(other).cli("service rm mail").text().map(drop)
    });
    eprintln!("first write after {:?}", died.elapsed());
}
