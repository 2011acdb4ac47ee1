//! Compares what the operator draws with the definition of the command line.

use std::collections::{BTreeMap, BTreeSet};

use clap::Command;

use super::{draw, repertoire::EXCUSED};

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
