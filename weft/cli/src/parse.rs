//! Parses the process arguments, and reports invalid ones.

use std::{
    ffi::OsString,
    io::{self, Write},
};

use clap::{
    CommandFactory, FromArgMatches,
    error::{ContextKind, ContextValue, ErrorKind},
};
use weft_docker_types::{text::escape::one_line, values::ValueError};

use crate::{
    args::{Cli, boolean, connection, consent, context, private, target, unsupported},
    error::{CliError, EXIT_DAEMON, EXIT_USAGE},
    redact::without_credentials,
};

/// Returns the command line for running the same command on another node: without the connection
/// options, but with `--node`. Returns `None` if it may contain a password.
pub fn typed(argv: &[OsString]) -> Option<String> {
    let words: Vec<&str> = argv.iter().skip(1).map(|word| word.to_str()).collect::<Option<_>>()?;
    if private::in_command(&words) {
        return None;
    }
    let (mut rest, mut kept) = (&words[..], vec!["weft"]);
    while let Some(option) = rest.first().filter(|word| word.starts_with('-')) {
        let whole = option.contains('=') || (option.starts_with("-H") && option.len() > 2);
        let (option, behind) = rest.split_at_checked(if whole { 1 } else { 2 })?;
        if option[0].starts_with("--node") {
            kept.extend(option);
        }
        rest = behind;
    }
    shlex::try_join(kept.into_iter().chain(rest.iter().copied())).ok()
}

/// Invalid arguments, or a request for help.
#[derive(Debug)]
pub enum ParseError {
    /// The command and the clap error.
    Clap(String, clap::Error),
    Unsupported(CliError),
}

/// Adds the flags of the daemon, which defines them itself, to the command `daemon`.
pub type DaemonFlags = fn(clap::Command) -> clap::Command;

/// Returns the command line definition, as used for the help and the man pages.
pub fn command(daemon: DaemonFlags) -> clap::Command {
    crate::help::add_to(complete(Cli::command(), daemon))
}

/// Adds the flags that the types of the arguments do not define.
fn complete(weft: clap::Command, daemon: DaemonFlags) -> clap::Command {
    let join =
        |child: clap::Command| if child.get_name() == "daemon" { daemon(child) } else { child };
    let weft = consent::add_to(weft.mut_subcommands(join));
    boolean::optional_values(connection::copy_to_commands(weft))
}

/// Empties the subcommands that no argument names. Completing them would take most of the time of
/// a short command.
fn only_named(parent: clap::Command, argv: &[OsString]) -> clap::Command {
    let is_typed = |name: &str| argv.iter().any(|word| word == name);
    parent.mut_subcommands(|child| {
        match is_typed(child.get_name()) || child.get_all_aliases().any(is_typed) {
            true => only_named(child, argv),
            false => clap::Command::new(child.get_name().to_owned()).hide(true),
        }
    })
}

/// Parses the arguments. Unsupported commands and flags of Docker get their own error.
pub fn read(argv: &[OsString], daemon: DaemonFlags) -> Result<Cli, ParseError> {
    let argv = &normalize_help(argv);
    let parse = |weft| boolean::all_values(weft).try_get_matches_from(argv);
    let matches = parse(complete(only_named(Cli::command(), argv), daemon))
        // Help and suggestions need all commands.
        .or_else(|_| parse(command(daemon)));
    let parsed = matches.and_then(|matches| {
        let mut cli = Cli::from_arg_matches(&matches)?;
        cli.connection.refine(&matches);
        if connection::overrides_context(&matches) {
            cli.context = Some(context::DEFAULT.to_owned());
        } else if cli.context.as_deref() == Some(context::DEFAULT) {
            // The flag takes precedence over WEFT_HOST.
            weft_client::DEFAULT_HOST.clone_into(&mut cli.connection.host);
        }
        Ok((cli, matches))
    });
    let (cli, matches) = parsed.map_err(|error| parse_error(&command(daemon), argv, error))?;
    target::check(&cli, &matches).map_err(ParseError::Unsupported)?;
    Ok(Cli { matches, ..cli })
}

/// Converts `weft help COMMAND` to `weft COMMAND --help`.
fn normalize_help(argv: &[OsString]) -> Vec<OsString> {
    match argv {
        [weft, help, words @ ..] if help == "help" => {
            [std::slice::from_ref(weft), words, &["--help".into()]].concat()
        }
        _ => argv.to_vec(),
    }
}

/// Converts a clap error.
fn parse_error(weft: &clap::Command, argv: &[OsString], error: clap::Error) -> ParseError {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    };
    let words: Vec<&str> = argv.iter().skip(1).filter_map(|word| word.to_str()).collect();
    let path = command_path(weft, &words);
    let ours = match error.kind() {
        ErrorKind::DisplayHelp => return ParseError::Clap(path, help(weft, &words, error)),
        ErrorKind::InvalidSubcommand => text(ContextKind::InvalidSubcommand).and_then(|unknown| {
            let before = words.split(|word| *word == unknown).next().unwrap_or_default();
            unsupported::command(&command_path(weft, before), unknown)
        }),
        ErrorKind::UnknownArgument => text(ContextKind::InvalidArg)
            .and_then(|flag| unsupported::flag(&path, flag.split('=').next().unwrap_or(flag))),
        ErrorKind::ValueValidation => {
            match std::error::Error::source(&error).and_then(|it| it.downcast_ref()) {
                Some(ValueError::Unsupported(value)) => Some(CliError::unsupported(&path, value)),
                Some(ValueError::Invalid(_)) | None => None,
            }
        }
        // `ErrorKind` is non-exhaustive.
        _ => None,
    };
    ours.map_or(ParseError::Clap(path, error), ParseError::Unsupported)
}

/// Renders the help of the command in `words`, in which plain flags have no value.
fn help(weft: &clap::Command, words: &[&str], found: clap::Error) -> clap::Error {
    let asked = words.iter().position(|word| matches!(*word, "--help" | "-h"));
    let (before, flag) = asked.map_or((words, "--help"), |at| (&words[..at], words[at]));
    let path = command_path(weft, before);
    let argv = ["weft"].into_iter().chain(path.split_whitespace()).chain([flag]);
    weft.clone().try_get_matches_from(argv).err().unwrap_or(found)
}

/// Returns the path of the command, such as `service create`.
fn command_path(mut command: &clap::Command, words: &[&str]) -> String {
    let mut path = Vec::new();
    for word in words {
        let Some(found) = command.find_subcommand(word) else { continue };
        path.push(found.get_name().to_owned());
        command = found;
    }
    path.join(" ")
}

/// Returns the exit code for invalid arguments. For `run` and `exec`, it must not be mistaken for
/// that of the user's command.
pub fn usage_code(command: &str) -> u8 {
    match command.strip_prefix("container ").unwrap_or(command) {
        "run" | "exec" | "lab run" | "lab exec" => EXIT_DAEMON,
        _ => EXIT_USAGE,
    }
}

/// Prints a clap error in the format of all errors.
pub fn print_parse_error(command: &str, error: &clap::Error) -> u8 {
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => {
            // A closed standard output cannot be reported.
            let _ = error.print();
            0
        }
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            let _ = error.print();
            usage_code(command)
        }
        // `ErrorKind` is non-exhaustive: all others are invalid arguments.
        _ => {
            let mut err = io::stderr().lock();
            let _ = write!(err, "{}", usage_message(command, error));
            usage_code(command)
        }
    }
}

/// Formats a clap error as one line, with a hint on another.
pub fn usage_message(command: &str, error: &clap::Error) -> String {
    let mut text = error.to_string();
    if let (Some(ContextValue::String(flag)), Some(ContextValue::String(value))) =
        (error.get(ContextKind::InvalidArg), error.get(ContextKind::InvalidValue))
        && private::is_private(flag.split([' ', '=', '[']).next().unwrap_or_default(), value)
    {
        text = text.replacen(&format!(" '{value}'"), "", 1);
    }
    let text = without_credentials(&text);
    let mut body: Vec<&str> = Vec::new();
    let mut tip = None;
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        if line.starts_with("Usage:") || line.starts_with("For more") {
            break;
        }
        match line.strip_prefix("tip: ") {
            // Ignore the tip on passing a flag as a value.
            Some(text) if text.contains("similar") => tip = Some(text.to_owned()),
            Some(_) => {}
            None => body.push(line),
        }
    }
    let joined = body.join(" ");
    let why = one_line(joined.strip_prefix("error: ").unwrap_or(&joined));
    let whole = format!("weft {command}");
    let whole = whole.trim_end();
    let hint = one_line(&tip.unwrap_or_else(|| format!("{whole} --help")));
    format!("error: {}: {why}\nhint: {hint}\n", if command.is_empty() { "weft" } else { command })
}
