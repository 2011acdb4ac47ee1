//! The parts of the help that the definitions in `args` cannot express: the groups of
//! `weft --help`, and examples.

mod examples;

use clap::Command;

pub use examples::EXAMPLES;

/// Groups whose commands each get a line.
const DESCRIBED: [(&str, &str); 4] = [
    ("Common commands", "run ps exec logs images"),
    (
        "Cluster commands",
        "cluster node service stack compose route secret config policy device fault user alert",
    ),
    ("Management commands", "container image network volume context system daemon lab"),
    ("Diagnostic commands", "doctor top ui trace flows capture events audit"),
];

/// Groups whose commands are only named.
const NAMED: [(&str, &str); 2] = [
    (
        "Short for 'weft container COMMAND' or 'weft image COMMAND'",
        "commit cp create diff export history kill load pause port pull push rename restart rm rmi \
         save start stats stop tag unpause update wait",
    ),
    (
        "Other commands",
        "attach completion detach import info inspect login logout man p2p plugin port-forward \
         schema version",
    ),
];

/// `secret` and `config` share their definition. A `#` stands for the noun.
const SECRET_COMMANDS: [(&str, &str); 6] = [
    ("create", "Create a # from a file or standard input"),
    ("ls", "List #s"),
    ("inspect", "Display detailed information on one or more #s"),
    ("update", "Replace the content of a #, and update the services that use it"),
    ("rm", "Remove one or more #s"),
    ("prune", "Remove all #s that no service uses"),
];

/// Completes the help of all commands.
pub fn add_to(mut weft: Command) -> Command {
    for noun in ["secret", "config"] {
        for (verb, about) in SECRET_COMMANDS {
            change(&mut weft, &format!("{noun} {verb}"), |it| it.about(about.replace('#', noun)));
        }
    }
    for (paths, lines) in EXAMPLES {
        for path in *paths {
            change(&mut weft, path, |command| with_examples(command, lines));
        }
    }
    let groups = groups(&weft);
    weft.help_template(format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{groups}"))
}

fn change(weft: &mut Command, path: &str, edit: impl FnOnce(Command) -> Command) {
    let found = path.split(' ').try_fold(weft, |parent, name| parent.find_subcommand_mut(name));
    let command = found.expect("the tables of this module name only commands that exist");
    *command = edit(std::mem::take(command));
}

fn with_examples(command: Command, lines: &str) -> Command {
    let before = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
    let heading = heading(&command, "Examples");
    command.after_help(format!("{before}{heading}  {}", lines.replace('\n', "\n  ")))
}

/// Returns the rest of the template of `weft --help`.
fn groups(weft: &Command) -> String {
    let bold = weft.get_styles().get_literal();
    let mut text = String::new();
    for (title, names) in DESCRIBED {
        text += &heading(weft, title);
        for name in names.split(' ') {
            let about = weft.find_subcommand(name).and_then(Command::get_about);
            text += &format!("  {bold}{name:<10}{bold:#} {}\n", about.unwrap_or(&"".into()));
        }
        text += "\n";
    }
    for (title, names) in NAMED {
        text += &heading(weft, title);
        for line in names.split(' ').collect::<Vec<_>>().chunks(9) {
            text += &format!("  {bold}{}{bold:#}\n", line.join("  "));
        }
        text += "\n";
    }
    text + &heading(weft, "Options") + "{options}{after-help}"
}

fn heading(command: &Command, title: &str) -> String {
    let style = command.get_styles().get_header();
    format!("{style}{title}:{style:#}\n")
}
