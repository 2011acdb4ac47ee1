//! The help, and the reference of commands that is made from it.

use std::{fmt::Write as _, fs};

use clap::{Arg, Command};
use weft_cli::{help::EXAMPLES, parse};
use weft_daemon::args::add_to;

const REFERENCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/commands.md");

fn weft() -> Command {
    let mut weft = parse::command(add_to).term_width(80);
    weft.build();
    weft
}

#[test]
fn overview_names_every_command_once_on_two_screens() {
    let mut weft = weft();
    let help = weft.render_help().to_string();
    let (groups, _) = help.split_once("Options:").unwrap();
    let mut listed: Vec<&str> = Vec::new();
    for line in groups.lines().filter(|line| line.starts_with("  ")) {
        let words = line.split_whitespace();
        listed.extend(words.take_while(|word| !word.starts_with(char::is_uppercase)));
    }
    let mut all: Vec<_> = weft.get_subcommands().map(Command::get_name).collect();
    assert_eq!(listed[0], "run");
    listed.sort_unstable();
    all.sort_unstable();
    assert_eq!(listed, all);
    assert!(help.lines().count() <= 70, "{help}");
    assert!(help.lines().all(|line| line.len() <= 80), "{help}");
}

#[test]
fn examples_are_valid_and_shown_unbroken() {
    for (paths, lines) in EXAMPLES {
        for line in lines.lines() {
            assert!(line.starts_with(&format!("weft {}", paths[0])), "{line}");
            let words = line.split(" < ").next().unwrap();
            let words = weft_docker_types::values::words(words).unwrap().0;
            let argv: Vec<_> = words.into_iter().map(Into::into).collect();
            parse::read(&argv, add_to).unwrap_or_else(|error| panic!("{line}: {error:?}"));
        }
    }
    let mut weft = weft();
    for (paths, lines) in EXAMPLES {
        for path in *paths {
            let found =
                path.split(' ').try_fold(&mut weft, |it, name| it.find_subcommand_mut(name));
            let help = found.unwrap().render_help().to_string();
            assert!(lines.lines().all(|line| help.contains(line)), "{help}");
        }
    }
}

#[test]
fn reference_of_commands_is_current() {
    let page = reference(&weft());
    if std::env::var_os("RECORD").is_some() {
        fs::write(REFERENCE, &page).unwrap();
    }
    assert!(
        fs::read_to_string(REFERENCE).unwrap() == page,
        "docs/reference/commands.md is stale: run `make docs`"
    );
}

fn reference(weft: &Command) -> String {
    let mut page =
        "# Commands\n\n<!-- `make docs` generates this page from the help. -->\n\n".to_owned();
    let link = |it: &Command| format!("[{0}](#weft-{0})", it.get_name());
    page += &children(weft).into_iter().map(link).collect::<Vec<_>>().join(" · ");
    page += "\n\nThese options go before the command. Except for `--context`, they may also follow it.\n";
    table(&mut page, weft.get_arguments());
    for command in children(weft) {
        describe(&mut page, weft, command, &format!("weft {}", command.get_name()));
    }
    page
}

fn children(command: &Command) -> Vec<&Command> {
    let mut all: Vec<_> = command.get_subcommands().filter(|it| !it.is_hide_set()).collect();
    all.retain(|it| it.get_name() != "help");
    all.sort_by_key(|it| it.get_name());
    all
}

fn describe(page: &mut String, weft: &Command, command: &Command, path: &str) {
    let (level, about) = (path.split(' ').count(), command.get_about().expect(path));
    write!(page, "\n{} {path}\n\n{}.", "#".repeat(level), escaped(&about.to_string())).unwrap();
    for alias in command.get_visible_aliases() {
        write!(page, " Alias: `{alias}`.").unwrap();
    }
    let is_same = |it: &&Command| it.get_about() == Some(about) && !it.has_subcommands();
    if let Some(short) = weft.get_subcommands().find(is_same).filter(|_| level > 2) {
        return writeln!(page, " See [weft {0}](#weft-{0}).", short.get_name()).unwrap();
    }
    page.push('\n');
    if !command.is_subcommand_required_set() {
        let usage = command.clone().render_usage().to_string().replace("Usage: ", "");
        write!(page, "\n    {}\n", usage.replace("\n   ", "\n")).unwrap();
        table(
            page,
            command.get_arguments().filter(|it| it.get_help_heading() != Some("Connection")),
        );
    }
    let after = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let (notes, examples) = after.split_once("Examples:\n").unwrap_or((&after, ""));
    if !notes.is_empty() {
        write!(page, "\n{}\n", escaped(notes.trim())).unwrap();
    }
    if !examples.is_empty() {
        write!(page, "\n```sh\n{}\n```\n", examples.trim().replace("\n  ", "\n")).unwrap();
    }
    for child in children(command) {
        describe(page, weft, child, &format!("{path} {}", child.get_name()));
    }
}

fn table<'a>(page: &mut String, arguments: impl Iterator<Item = &'a Arg>) {
    let shown = arguments.filter(|it| !it.is_hide_set() && it.get_id() != "help");
    let rows: String = shown.filter_map(row).collect();
    if !rows.is_empty() {
        write!(page, "\n| Argument | Description |\n|---|---|\n{rows}").unwrap();
    }
}

fn row(argument: &Arg) -> Option<String> {
    let mut text = argument.get_help()?.to_string();
    if argument.get_action().takes_values() {
        let defaults = argument.get_default_values().iter().map(|it| it.to_string_lossy().into());
        let values = argument.get_possible_values().into_iter().filter(|it| !it.is_hide_set());
        let values = values.map(|it| it.get_name().to_owned());
        let variable = argument.get_env().map(|it| it.to_string_lossy().into());
        let notes: [(_, Vec<String>); 3] = [
            ("default", defaults.collect()),
            ("values", values.filter(|_| !argument.is_hide_possible_values_set()).collect()),
            ("variable", variable.into_iter().collect()),
        ];
        for (title, list) in notes.iter().filter(|(_, list)| !list.concat().is_empty()) {
            write!(text, " [{title}: {}]", list.join(", ")).unwrap();
        }
    }
    let short = argument.get_short().filter(|_| argument.get_long().is_some());
    let name = format!("{}{argument}", short.map(|it| format!("-{it}, ")).unwrap_or_default());
    Some(format!("| `{}` | {} |\n", name.replace('|', "\\|"), escaped(&text)))
}

fn escaped(text: &str) -> String {
    text.replace('|', "\\|").replace('<', "\\<").replace('*', "\\*").replace("](", "]\\(")
}
