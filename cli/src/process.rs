//! Runs one command line with the streams of this process.

use std::{
    ffi::OsString,
    io::{self, IsTerminal},
    process::ExitCode,
};

use tokio::runtime::{Builder, Runtime};
use weft_client::{Client, Connection, Error};
use weft_image::auth::ConfigFile;

use crate::args::target;
use crate::{
    args::{
        Cli, Command, FormatArgs,
        cluster::ClusterCommand,
        compose::{ComposeArgs, ComposeCommand},
        lab::LabArgs,
        network::NetworkCommand,
        plugin::PluginCommand,
        stack::{ImportCommand, StackCommand},
        system::{SystemCommand, SystemResetArgs},
    },
    commands::{self, Context, Terminal, contexts, shell},
    error::{CliError, Result},
    output::closed::IfClosed,
    parse::{self, DaemonFlags, ParseError},
};

/// A command that acts on this host itself. The binary runs it, because this crate has no code of
/// the daemon.
pub enum HostCommand {
    LabSchema,
    Daemon(Cli),
    Lab(LabArgs),
    Plugin(Connection, PluginCommand),
    Reset(Connection, SystemResetArgs),
    /// `doctor`, if the daemon of this host does not answer.
    Doctor(Connection, FormatArgs),
}

/// Runs a command line, or returns its command if that is for the binary.
pub fn run(argv: &[OsString], daemon: DaemonFlags) -> Result<Option<HostCommand>> {
    let cli = parse::read(argv, daemon).map_err(|error| match error {
        ParseError::Clap(command, error) => {
            CliError::Exit(parse::print_parse_error(&command, &error))
        }
        ParseError::Unsupported(error) => error,
    })?;
    match cli.command {
        Command::Daemon => return Ok(Some(HostCommand::Daemon(cli))),
        Command::Lab(args) => return Ok(Some(HostCommand::Lab(args))),
        Command::Network(NetworkCommand::Plugin(plugin)) => {
            return Ok(Some(HostCommand::Plugin(cli.connection.into(), plugin)));
        }
        Command::Completion(args) => shell::completion(parse::command(daemon), args.shell)?,
        Command::Schema { file } if file == "lab" => return Ok(Some(HostCommand::LabSchema)),
        Command::Schema { .. } => print_schema("Weft stack file", &weft_compose::STACK_FILE)?,
        Command::Man(args) => shell::man(parse::command(daemon), &args.dir)?,
        Command::System(SystemCommand::DialStdio) => {
            commands::dial_stdio::dial_stdio(&cli.connection.host)?;
        }
        Command::Logout(args) => block_on(async |context| commands::login::logout(&args, context))?,
        Command::Cluster(ClusterCommand::Up(args)) => {
            block_on(async |context| commands::servers::up::run(&args, context).await)?;
        }
        Command::Context(command) => {
            block_on(async |context| contexts::run(command, cli.context, context).await)?;
        }
        command => {
            let mut connection = cli.connection.into();
            let (key, has_host) =
                (std::env::var("WEFT_KEY").ok().filter(|it| !it.is_empty()), cli.context.is_some());
            let is_remote = contexts::apply(cli.context, &mut connection)?;
            let way = match key {
                Some(key) => Way::Key(key, has_host),
                None if is_remote && target::is_of_cluster(&command, argv) => Way::AnyManager,
                None => Way::Host,
            };
            let typed = parse::typed(argv);
            return with_streams(IfClosed::of(&command), async |context| {
                execute(command, connection, way, typed, context).await
            });
        }
    }
    Ok(None)
}

/// Runs a command, and connects to the daemon if the command needs it.
async fn execute(
    command: Command,
    mut connection: Connection,
    way: Way,
    typed: Option<String>,
    context: &mut Context<'_>,
) -> Result<Option<HostCommand>> {
    match command {
        Command::System(SystemCommand::Reset(args)) => {
            return Ok(Some(HostCommand::Reset(connection, args)));
        }
        Command::Cluster(ClusterCommand::Upgrade(args)) => {
            commands::servers::upgrade::run(&connection, &args, context).await?;
        }
        Command::Stack(StackCommand::Config(args)) => {
            commands::stack::files::config(&args, context)?
        }
        Command::Compose(ComposeArgs {
            project,
            command: ComposeCommand::Config { quiet, services },
        }) => {
            commands::stack::compose::config(&project, quiet, services, context)?;
        }
        Command::Import(ImportCommand::Swarm(args)) if args.only_prints() => {
            commands::import::print(&args, context).await?;
        }
        command => match (command, way.connect(&mut connection).await?) {
            (command, Ok(client)) => {
                commands::run(&client.with_typed(typed), command, context).await?
            }
            // Without a daemon, the client version is still known, and so are many problems.
            (Command::Version(args), Err(error @ Error::Unreachable { .. })) => {
                CliError::from(error).report(context.err);
                commands::info::client_version(&args, context)?;
            }
            // This host says nothing about a remote one.
            (Command::Doctor(args), Err(Error::Unreachable { uri, .. }))
                if uri.starts_with("unix://") =>
            {
                return Ok(Some(HostCommand::Doctor(connection, args)));
            }
            (_, Err(error)) => return Err(error.into()),
        },
    }
    Ok(None)
}

/// Runs a command on this thread, where it may block on a slow reader of its output. A worker thread
/// keeps the connection alive.
pub fn block_on<T>(command: impl AsyncFnOnce(&mut Context<'_>) -> Result<T>) -> Result<T> {
    with_streams(IfClosed::Finish, command)
}

fn with_streams<T>(
    if_closed: IfClosed,
    command: impl AsyncFnOnce(&mut Context<'_>) -> Result<T>,
) -> Result<T> {
    let runtime = runtime(Builder::new_multi_thread().worker_threads(1))?;
    let (out, err) = (io::stdout(), io::stderr());
    let terminal = Terminal { out: out.is_terminal(), err: err.is_terminal() };
    let result = runtime.block_on(command(&mut Context {
        out: &mut if_closed.stream(out),
        err: &mut if_closed.stream(err),
        terminal,
        now: jiff::Timestamp::now,
        docker_config: ConfigFile::of_user(),
        warnings: Default::default(),
    }));
    // A thread may still be blocked on reading standard input.
    runtime.shutdown_background();
    if_closed.judge(result)
}

/// Starts a runtime with I/O and timers.
pub fn runtime(builder: &mut Builder) -> Result<Runtime> {
    builder.enable_all().build().map_err(|source| CliError::io("cannot start the runtime", source))
}

/// Prints the error of a command, and returns the exit code.
pub fn finish(result: Result) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        // The command only reads, or has done its work: see `IfClosed`.
        Err(error) if error.is_closed_output() => ExitCode::SUCCESS,
        Err(error) => {
            error.report(&mut io::stderr().lock());
            ExitCode::from(error.exit_code())
        }
    }
}

pub fn print_schema(title: &str, shape: &weft_compose::Shape) -> Result {
    let text = weft_compose::json_schema(title, shape) + "\n";
    Ok(std::io::Write::write_all(&mut std::io::stdout(), text.as_bytes())?)
}

/// How a command finds its daemon.
enum Way {
    Host,
    AnyManager,
    /// With whether a host or context was chosen too.
    Key(String, bool),
}

impl Way {
    async fn connect(
        self,
        connection: &mut Connection,
    ) -> Result<std::result::Result<Client, Error>> {
        match self {
            Self::AnyManager => {
                let result = contexts::managers::connect(connection).await;
                if let Ok(client) = &result {
                    contexts::renew(client, connection).await;
                }
                return Ok(result);
            }
            Self::Key(key, has_host) => contexts::with_key(connection, &key, has_host).await?,
            Self::Host => {}
        }
        Ok(Client::connect(connection).await)
    }
}
