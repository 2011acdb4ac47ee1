//! Time of `run -d` until the container's first instruction, and of `run --rm` until it returns.

use std::time::Duration;

use weft_tests::{Output, eventually};

use crate::{
    cluster::{Cluster, PATIENCE, now},
    figure::Bench,
    local::{detached, remove, timed},
    report::Row,
    stats::Sample,
};

/// Runs with one container, and with many at once. Weft and the peer take turns.
const RUNS: usize = 15;
const ROUNDS: usize = 5;
/// Containers that start at once.
const MANY: usize = 20;

/// Times in milliseconds.
#[derive(Default)]
struct Times {
    end: Sample,
    first: Sample,
    many_ends: Sample,
    many_firsts: Sample,
}

pub fn run(bench: &Bench) {
    let engines = bench.engines("bench-run");
    let mut found = [Times::default(), Times::default()];
    for engine in &engines {
        // The first run creates directories and rules and fills the page cache.
        ends(&**engine, 1);
        first(&**engine, 1);
    }
    for _ in 0..RUNS {
        for (engine, times) in engines.iter().zip(&mut found) {
            times.end.add(ends(&**engine, 1));
            times.first.add(first(&**engine, 1));
        }
    }
    for _ in 0..ROUNDS {
        for (engine, times) in engines.iter().zip(&mut found) {
            times.many_ends.add(ends(&**engine, MANY));
            times.many_firsts.add(first(&**engine, MANY));
        }
    }
    let [ours, peer] = &found;
    let row = |what: &str, of: fn(&Times) -> &Sample| Row::ratio(what, "ms", of(ours), of(peer));
    bench.page.put("run", "Docker",
        &[
            row("`run --rm IMAGE true`, until it returns", |times| &times.end),
            row("`run -d`, until the first instruction", |times| &times.first),
            row("20 `run --rm IMAGE true` at once, until the last returns", |times| &times.many_ends),
            row("20 `run -d` at once, until the last first instruction", |times| &times.many_firsts),
        ],
        &[format!(
            "{RUNS} runs of one container and {ROUNDS} of {MANY}, in turns, on the default bridge. The clock starts \
             before the command line does. The container's first instruction writes the time to its log."
        )],
    );
}

/// Returns the milliseconds until all of `count` commands `run --rm IMAGE true` have returned.
fn ends(engine: &dyn Cluster, count: usize) -> f64 {
    let image = engine.image();
    let commands = (0..count).map(|_| engine.client(&["run", "--rm", &image, "true"]));
    milliseconds(timed(commands.collect(), count))
}

/// Returns the milliseconds until all of `count` containers have started.
fn first(engine: &dyn Cluster, count: usize) -> f64 {
    let names: Vec<String> = (1..=count).map(|n| format!("first{n}")).collect();
    let commands = names.iter().map(|name| detached(engine, name, &[], &["peer", "stamp"]));
    let (commands, start) = (commands.collect(), now());
    timed(commands, count);
    let stamps = names.iter().map(|name| stamp(engine, name));
    let last = stamps.max().expect("there is at least one container");
    remove(engine, &names);
    milliseconds(last.saturating_sub(start))
}

/// Returns the start time that the container wrote, since 1970.
fn stamp(engine: &dyn Cluster, name: &str) -> Duration {
    let args = ["logs", name];
    eventually("the container has written the time", PATIENCE, || {
        let text = Output::of(&mut engine.client(&args), &args).text()?;
        text.parse().map(Duration::from_micros).map_err(|_| text)
    })
}

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}
