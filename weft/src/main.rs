//! The `weft` binary: runs the client, the daemon, or one of the daemon's helper processes.

#![forbid(unsafe_code)]

mod daemon;
mod doctor;
mod reset;

use std::{
    io::{self, IsTerminal},
    process::ExitCode,
};

use weft_client::{
    args::{
        Cli, Command,
        network::NetworkCommand,
        stack::{ImportCommand, StackCommand},
        system::SystemCommand,
    },
    client::Client,
    commands::{self, Context, Terminal},
    error::CliError,
    run::{ParseError, print_parse_error, read, typed},
};
use weft_image::auth::ConfigFile;

/// Arguments that start with `__container` run the container runtime's helper, which forks and must
/// therefore start before any thread exists. `wire` runs the userspace WireGuard process, which is
/// only started by the daemon and blocks signals before its first thread. `stand-in` is left
/// behind by a daemon that stops.
fn main() -> ExitCode {
    let argv: Vec<_> = std::env::args_os().collect();
    if argv.get(1).is_some_and(|word| word.to_string_lossy().starts_with("__container")) {
        return weft_worker::runtime::helper::main(argv.into_iter().skip(1));
    }
    if argv.get(1).is_some_and(|word| word == "wire") {
        return weft_overlay::wireguard::main(argv.into_iter().skip(2));
    }
    if let [_, verb, run_dir] = &argv[..]
        && verb == weft_worker::agent::stand_in::VERB
    {
        return weft_worker::agent::stand_in::main(run_dir.as_ref());
    }
    let cli = match read(&argv) {
        Ok(cli) => cli,
        Err(ParseError::Clap(command, error)) => {
            return ExitCode::from(print_parse_error(&command, &error));
        }
        Err(ParseError::Unsupported(error)) => return finish(Err(error)),
    };
    finish(execute(cli, typed(&argv)))
}

fn execute(mut cli: Cli, typed: Option<String>) -> Result<(), CliError> {
    let runtime = |threads: Option<usize>| {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        if let Some(threads) = threads {
            builder.worker_threads(threads);
        }
        builder
            .enable_all()
            .build()
            .map_err(|source| CliError::Io { what: "cannot start the runtime".into(), source })
    };
    let command = match cli.command {
        Command::Daemon(args) => {
            weft_worker::host::memory::bound_heaps();
            let ended = runtime(None)?.block_on(weft_daemon::run(*args));
            return ended.map_err(|failure| daemon::error(&failure));
        }
        Command::Network(NetworkCommand::Plugin(plugin)) => {
            return runtime(Some(1))?.block_on(weft_netplugin::run(&cli.connection, &plugin));
        }
        Command::Completion(args) => return commands::shell::completion(args.shell),
        Command::Man(args) => return commands::shell::man(&args.dir),
        command => command,
    };
    if let Some(error) = commands::not_implemented(&command) {
        return Err(error);
    }
    // The command runs on this thread and may block on a slow reader of its output. The worker
    // thread keeps the connection alive.
    let runtime = runtime(Some(1))?;
    let result = runtime.block_on(async {
        let (mut out, mut err) = (io::stdout(), io::stderr());
        let terminal = Terminal { out: out.is_terminal(), err: err.is_terminal() };
        let mut context = Context {
            out: &mut out,
            err: &mut err,
            terminal,
            now: jiff::Timestamp::now,
            docker_config: ConfigFile::of_user(),
        };
        if let Command::Logout(args) = &command {
            return commands::login::logout(args, &mut context);
        }
        if let Command::System(SystemCommand::DialStdio) = command {
            return weft_client::ssh::dial_stdio(&cli.connection.host);
        }
        if let Command::Context(command) = command {
            return commands::contexts::run(command, cli.context, &mut context).await;
        }
        commands::contexts::apply(cli.context, &mut cli.connection)?;
        if let Command::Stack(StackCommand::Config(args)) = &command {
            return commands::stack::files::config(args, &mut context);
        }
        if let Command::Import(ImportCommand::Swarm(args)) = &command
            && args.only_prints()
        {
            return commands::import::print(args, &mut context).await;
        }
        if let Command::System(SystemCommand::Reset(args)) = &command {
            return reset::reset(&cli.connection, args, &mut context).await;
        }
        let client = match (&command, Client::connect(&cli.connection).await) {
            (_, Ok(client)) => Some(client.with_typed(typed)),
            // Without a daemon, the client version is still known, and so are many problems.
            (Command::Version(_), Err(error @ CliError::Unreachable { .. })) => {
                error.report(&mut io::stderr().lock());
                None
            }
            // This host says nothing about a remote one.
            (Command::Doctor(_), Err(CliError::Unreachable { uri, .. }))
                if uri.starts_with("unix://") =>
            {
                None
            }
            (_, Err(error)) => return Err(error),
        };
        match (client, command) {
            (Some(client), command) => commands::run(&client, command, &mut context).await,
            (None, Command::Doctor(args)) => doctor::offline(&cli.connection, &args, &mut context),
            (None, command) => commands::info::client_version(command, &mut context),
        }
    });
    // A thread may still be blocked on reading standard input.
    runtime.shutdown_background();
    result
}

fn finish(result: Result<(), CliError>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        // A closed pipe, as with `head`, is not an error.
        Err(error) if error.is_closed_output() => ExitCode::SUCCESS,
        Err(error) => {
            error.report(&mut io::stderr().lock());
            ExitCode::from(error.exit_code())
        }
    }
}
