//! The storm: a shop of nginx, an application, Redis and PostgreSQL on three hosts, under a client
//! that records every request, while releases fail and nodes come and go. The
//! [`operator`] draws from all commands and faults instead, with lighter services.
#![forbid(unsafe_code)]

mod anywhere;
mod client;
mod closing;
mod events;
mod journal;
mod moves;
mod operator;
mod power;
mod shop;
mod storm;

use std::time::{Duration, Instant};

use rand::{SeedableRng as _, rngs::StdRng};
use weft_tests::setting;

use events::{Absence, Event, Fault, Loss, Target};
use shop::Service;
use storm::Storm;

const SEED: &str = "WEFT_SEED";
const SECONDS: &str = "WEFT_STORM_SECONDS";

#[test]
#[ignore = "soak: needs all processors for minutes"]
fn short_storm() {
    let mut storm = Storm::new("short storm".to_owned());
    for event in [
        Event::Drain(Target::Runs(Service::Db)),
        Event::Restore(Target::Host(1)),
        Event::BadRelease(Service::Db, Fault::NoImage),
        Event::BadRelease(Service::Proxy, Fault::Crashes),
        Event::BadRelease(Service::App, Fault::Sick),
        Event::BadRelease(Service::App, Fault::Dies),
        Event::KillDaemon { target: Target::Leader, during_release: true },
        Event::Lose(Target::Runs(Service::Db), Loss::Cable, Absence::UntilReplaced),
        Event::Drain(Target::Runs(Service::Cache)),
        Event::Lose(Target::Runs(Service::App), Loss::Reboot, Absence::Seconds(0)),
        Event::Lose(Target::Runs(Service::Db), Loss::Power, Absence::Seconds(0)),
    ] {
        storm.play(event);
    }
    storm.finish();
}

#[test]
#[ignore = "soak: takes ten minutes"]
fn long_storm() {
    let seed = setting(SEED).unwrap_or_else(|| rand::random::<u32>().into());
    let seconds = setting(SECONDS).unwrap_or(600);
    let title = format!("storm with {SEED}={seed} {SECONDS}={seconds}");
    println!("{title}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut storm = Storm::new(title);
    let end = Instant::now() + Duration::from_secs(seconds);
    let rounds = std::iter::repeat_with(|| Event::round(&mut random));
    for event in rounds.flatten().take_while(|_| Instant::now() < end) {
        storm.play(event);
    }
    storm.finish();
}
