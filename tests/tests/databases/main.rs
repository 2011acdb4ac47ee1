//! Databases that replicate themselves, as their guides set them up, under routine work and faults.
//! No acknowledged record may be lost, and nothing may need a step that the guide lacks.
#![forbid(unsafe_code)]

mod cluster;
mod database;
mod faults;
mod guide;
mod pauses;
mod routine;
mod tasks;
mod writer;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::Instant,
};

use cluster::Cluster;
use database::Database;

type Step = (&'static str, fn(&mut Cluster));

const STEPS: [Step; 16] = [
    ("update", routine::update),
    ("bad-update", routine::bad_update),
    ("drain", routine::drain),
    ("scale", routine::scale),
    ("upgrade", routine::upgrade),
    ("update-down", routine::update_while_down),
    ("bad-update-down", routine::bad_update_while_down),
    ("drain-down", routine::drain_while_down),
    ("scale-down", routine::scale_while_down),
    ("upgrade-down", routine::upgrade_while_down),
    ("stop", faults::stop),
    ("cut", faults::cut),
    ("power", faults::power_cut),
    ("power-all", faults::power_cut_of_all),
    ("replace", faults::replace),
    ("restore", faults::restore),
];

#[test]
#[ignore = "soak: failovers with real timers"]
fn postgresql_keeps_its_records() {
    play(&database::POSTGRESQL);
}

#[test]
#[ignore = "soak: failovers with real timers"]
fn redis_keeps_its_records() {
    play(&database::REDIS);
}

#[test]
#[ignore = "soak: failovers with real timers"]
fn galera_keeps_its_records() {
    play(&database::GALERA);
}

/// Plays the steps on one cluster. After a failure, the remaining steps get a new one.
fn play(database: &'static Database) {
    let mut sound = None;
    let mut failed = Vec::new();
    for (name, step) in selected_steps() {
        let mut cluster = sound.take().unwrap_or_else(|| Cluster::new(database));
        let start = Instant::now();
        let outcome = catch_unwind(AssertUnwindSafe(move || {
            let before = cluster.writer.acks().len();
            cluster.await_writes();
            step(&mut cluster);
            cluster.settle();
            cluster.check_records();
            let pauses = pauses::describe(&cluster.writer.acks()[before..]);
            println!("{} {name}: passed in {:.0?}; {pauses}", database.name, start.elapsed());
            cluster
        }));
        sound = outcome.ok();
        if sound.is_none() {
            println!("{} {name}: failed", database.name);
            failed.push(name);
        }
    }
    assert!(failed.is_empty(), "to repeat the failed steps: WEFT_STEPS={}", failed.join(","));
}

fn selected_steps() -> Vec<Step> {
    let Ok(names) = std::env::var("WEFT_STEPS") else { return STEPS.to_vec() };
    let find = |name: &str| {
        let step = STEPS.into_iter().find(|(known, _)| *known == name);
        step.unwrap_or_else(|| panic!("{name} is none of {:?}", STEPS.map(|(known, _)| known)))
    };
    names.split(',').map(find).collect()
}
