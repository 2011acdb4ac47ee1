//! Compares what the operator draws with the definition of the command line, and with what has
//! succeeded: a command that is always refused tests nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use clap::Command;

use super::{Run, draw, passes, repertoire::EXCUSED};

/// Number of clusters on which a command may fail before that fails the run.
const ATTEMPTS: u64 = 8;

static WEFT: LazyLock<Command> =
    LazyLock::new(|| weft_cli::parse::command(weft_daemon::args::add_to));

/// Returns the name of the command in `weft LINE`, such as `volume move`.
pub fn name_of(line: &str) -> String {
    let mut command = &*WEFT;
    let mut path = Vec::new();
    for word in line.split(' ') {
        if let Some(inner) = command.find_subcommand(word) {
            path.push(inner.get_name());
            command = inner;
        }
    }
    path.join(" ")
}

/// Draws the commands that have not succeeded in a run again, on clusters without random faults.
/// Panics unless each succeeds there.
pub fn require_success_of_all(run: &Run, seed: u64) {
    let names = |line: &str| {
        Vec::from_iter(
            line.split("; ").filter_map(|step| Some(name_of(step.split_once("weft ")?.1))),
        )
    };
    let mut missing = BTreeSet::from_iter(drawn(&mut WEFT.clone()).into_keys());
    let mut lines = draw::lines(seed);
    for attempt in 0..=ATTEMPTS {
        missing.retain(|name| !run.has_succeeded(name));
        println!("without a success so far: {missing:?}");
        if missing.is_empty() || attempt == ATTEMPTS {
            break;
        }
        let mut script = vec![format!("found {}", [3, 1][attempt as usize % 2])];
        // Few commands are left on the later clusters, and each gets several lines.
        for _ in 0..attempt.clamp(1, 4) {
            let mut left = missing.clone();
            while !left.is_empty() {
                let line = lines.next().expect("the series is endless");
                if names(&line).iter().filter(|name| left.remove(*name)).count() > 0 {
                    script.push(line);
                    script.extend((script.len() % 5 == 0).then(|| "settle".to_owned()));
                }
            }
        }
        assert!(passes(&format!("rest-{attempt}"), script, 0, run), "the script fails");
    }
    assert!(missing.is_empty(), "these commands never succeed: {missing:?}");
}

#[test]
fn every_command_is_drawn_or_excused() {
    let mut weft = weft_cli::parse::command(weft_daemon::args::add_to);
    let commands = commands_below(&weft, "");
    let drawn = drawn(&mut weft);
    let excuses = Vec::from_iter(EXCUSED.iter().flat_map(|(_, names)| names.split(", ")));
    let mut wrong = Vec::new();
    for (name, can_detach) in &commands {
        match (drawn.get(name), excuses.iter().any(|excuse| covers(excuse, name))) {
            (None, false) => wrong.push(format!("{name}: neither drawn nor excused")),
            (Some(_), true) => wrong.push(format!("{name}: both drawn and excused")),
            (Some(false), _) if *can_detach => wrong.push(format!("{name}: never with --detach")),
            _ => {}
        }
    }
    let stale = excuses.iter().filter(|it| !commands.iter().any(|(name, _)| covers(it, name)));
    wrong.extend(stale.map(|excuse| format!("{excuse}: no such command")));
    assert!(wrong.is_empty(), "update tests/tests/storm/operator/repertoire.rs: {wrong:#?}");
}

fn covers(excuse: &str, name: &str) -> bool {
    match excuse.strip_prefix("* ") {
        Some(verb) => name.rsplit(' ').next() == Some(verb),
        None => format!("{name} ").starts_with(&format!("{excuse} ")),
    }
}

/// Returns the name of each command that can be run, and whether it has `--detach`.
fn commands_below(parent: &Command, prefix: &str) -> Vec<(String, bool)> {
    let mut found = Vec::new();
    for command in parent.get_subcommands() {
        let name = format!("{prefix}{}", command.get_name());
        found.extend(commands_below(command, &format!("{name} ")));
        if !command.is_subcommand_required_set() {
            found.push((name, command.get_arguments().any(|it| it.get_long() == Some("detach"))));
        }
    }
    found
}

/// Parses the commands of many scripts. Returns their names, and whether `--detach` was seen.
fn drawn(weft: &mut Command) -> BTreeMap<String, bool> {
    let lines = Vec::from_iter((0..1000).flat_map(|seed| draw::script(seed, 16)));
    let steps = lines.iter().flat_map(|line| line.split("; "));
    let typed = steps.filter_map(|step| Some(step[step.find("weft ")?..].trim_end_matches(" &")));
    let mut drawn = BTreeMap::new();
    for line in BTreeSet::from_iter(typed) {
        let line = line.replace("@invitation", "--token token n1:2377").replace('@', "");
        let matches = weft.try_get_matches_from_mut(line.split(' '));
        let matches = matches.unwrap_or_else(|error| panic!("{line}: {error}"));
        let path = std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
        let name = Vec::from_iter(path.map(|(word, _)| word)).join(" ");
        *drawn.entry(name).or_default() |= line.contains("--detach");
    }
    drawn
}
