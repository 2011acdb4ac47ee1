//! Answers the commands that a wait repeats, with the library of the command line. Starting the
//! program for each would take the processors from the daemons that the test waits for.

use std::{cell::RefCell, collections::HashMap, ffi::OsString, path::Path};

use clap::{ArgMatches, FromArgMatches as _};
use weft_cli::{
    args::Cli,
    commands::{self, Context, Terminal},
};
use weft_client::{Client, Connection};

use super::command::Output;

thread_local!(static PARSED: RefCell<HashMap<Vec<OsString>, ArgMatches>> = RefCell::default());

/// Returns whether a command only prints what the daemon answers, wherever the client runs.
fn is_query(args: &[&str]) -> bool {
    let chooses_daemon =
        |arg: &&str| ["-H", "--host", "--node"].iter().any(|flag| arg.starts_with(flag));
    let reads = matches!(
        args,
        ["ps" | "inspect" | "info" | "images" | "top", ..]
            | [
                "node" | "service" | "stack" | "network" | "volume" | "route" | "fault",
                "ls" | "ps" | "inspect" | "services" | "links" | "moves",
                ..
            ]
    );
    reads && !args.iter().any(chooses_daemon)
}

/// Runs `weft ARGS` on the daemon of a socket. Returns `None` unless it is a query and connects.
pub(super) fn run(socket: &Path, args: &[&str]) -> Option<Output> {
    if !is_query(args) || tokio::runtime::Handle::try_current().is_ok() {
        return None;
    }
    let command = parse(args)?.command;
    let mut stdout = Vec::new();
    let mut stderr = Vec::new();
    let mut context = Context {
        out: &mut stdout,
        err: &mut stderr,
        terminal: Terminal { out: false, err: false },
        now: jiff::Timestamp::now,
        docker_config: None,
        warnings: Default::default(),
    };
    let connection = Connection::new(format!("unix://{}", socket.display()));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let client = runtime.block_on(Client::connect(&connection)).ok()?;
    let result = runtime.block_on(Box::pin(commands::run(&client, command, &mut context)));
    let code = result.err().map_or(0, |error| {
        error.report(&mut stderr);
        error.exit_code().into()
    });
    Some(Output {
        command: args.join(" "),
        code,
        stdout: String::from_utf8_lossy(&stdout).into_owned(),
        stderr: String::from_utf8_lossy(&stderr).into_owned(),
    })
}

fn parse(args: &[&str]) -> Option<Cli> {
    let argv: Vec<OsString> = ["weft"].iter().chain(args).map(OsString::from).collect();
    PARSED.with_borrow_mut(|parsed| {
        if let Some(matches) = parsed.get(&argv) {
            return Cli::from_arg_matches(matches).ok();
        }
        let cli = weft_cli::parse::read(&argv, std::convert::identity).ok()?;
        parsed.insert(argv, cli.matches.clone());
        Some(cli)
    })
}
