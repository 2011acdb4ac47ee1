//! Runs one command line with the streams of this process.

use std::{
    ffi::OsString,
    io::{self, IsTerminal},
    process::ExitCode,
};

use tokio::runtime::{Builder, Runtime};
use weft_client::{Client, Connection, Error};
use weft_image::auth::ConfigFile;

use crate::{
    args::{
        Cli, Command, FormatArgs,
        cluster::ClusterCommand,
        compose::{ComposeArgs, ComposeCommand},
        consent,
        lab::LabArgs,
        network::NetworkCommand,
        plugin::PluginCommand,
        scope::Scope,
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
            let scope = Scope::of(&command, cli.connection.node.as_deref(), argv);
            let mut connection = cli.connection.into();
            let has_host = cli.context.is_some();
            let is_empty = cli.context.as_deref() == Some("");
            let selected = contexts::apply(cli.context, &mut connection)?;
            let way = match (std::env::var("WEFT_KEY").ok(), selected) {
                (Some(key), _) if !key.is_empty() => Way::Key { key, has_host },
                (key, Some(selected)) => {
                    if key.is_some() && !has_host {
                        selected.warn("it is used because WEFT_KEY is empty", &mut io::stderr());
                    }
                    if is_empty {
                        selected
                            .warn("it is used because the given name is empty", &mut io::stderr());
                    }
                    Way::Context(selected)
                }
                (_, None) => Way::Host,
            };
            let typed = Typed { line: parse::typed(argv), allowed: consent::given(&cli.matches) };
            return with_streams(IfClosed::of(&command), async |context| {
                execute(command, connection, way, scope, typed, context).await
            });
        }
    }
    Ok(None)
}

/// What the client needs to know of the command line.
struct Typed {
    line: Option<String>,
    allowed: Vec<&'static str>,
}

/// Runs a command, and connects to the daemon if the command needs it.
async fn execute(
    command: Command,
    mut connection: Connection,
    mut way: Way,
    scope: Scope,
    typed: Typed,
    context: &mut Context<'_>,
) -> Result<Option<HostCommand>> {
    match command {
        Command::System(SystemCommand::Reset(args)) => {
            way.check(&mut connection, scope, context).await?;
            return Ok(Some(HostCommand::Reset(connection, args)));
        }
        Command::Cluster(ClusterCommand::Upgrade(args)) => {
            if args.hosts.is_empty() {
                way.check(&mut connection, scope, context).await?;
            }
            commands::servers::upgrade::run(&connection, &args, context).await?;
        }
        Command::Stack(StackCommand::Config(args)) if !args.request => {
            commands::stack::files::config(&args, context)?
        }
        Command::Compose(ComposeArgs {
            project, command: ComposeCommand::Config(args), ..
        }) if !args.request => {
            commands::stack::compose::config(&project, &args, context)?;
        }
        Command::Compose(ComposeArgs { command: ComposeCommand::Version(args), .. }) => {
            commands::stack::compose::info::version(&args, context)?;
        }
        Command::Import(ImportCommand::Swarm(args)) if args.only_prints() => {
            commands::import::print(&args, context).await?;
        }
        command => match (command, way.connect(&connection, scope, context).await?) {
            (command, Ok(client)) => {
                let mut client = client.with_typed(typed.line).allowing(typed.allowed);
                if context.terminal.err && io::stdin().is_terminal() {
                    client = client.asking(commands::terminal::allows);
                }
                let result = commands::run(&client, command, context).await;
                if let (Way::Context(selected), Scope::Membership) = (&mut way, scope) {
                    selected.follow_membership(&client, context.err).await;
                }
                result?;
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
    Context(contexts::Selected),
    Key {
        key: String,
        /// Whether a host or context was chosen too.
        has_host: bool,
    },
}

impl Way {
    async fn connect(
        &mut self,
        connection: &Connection,
        scope: Scope,
        context: &mut Context<'_>,
    ) -> Result<Result<Client, Error>> {
        contexts::use_proxy(&connection.host);
        Ok(match self {
            Self::Context(selected) => {
                let result = selected.connect(connection, scope, context.err).await;
                match (&result, scope) {
                    // The old certificate may end as soon as there is a new one.
                    (Ok(client), Scope::Cluster | Scope::Both)
                        if contexts::renew(client, connection).await.is_some() =>
                    {
                        client.another().await
                    }
                    _ => result,
                }
            }
            Self::Key { key, has_host } => {
                Ok(contexts::with_key(connection, key, *has_host, scope).await?)
            }
            Self::Host => Client::connect(connection).await,
        })
    }

    /// Chooses the host for a command that connects by itself, and also works without a daemon.
    async fn check(
        &mut self,
        connection: &mut Connection,
        scope: Scope,
        context: &mut Context<'_>,
    ) -> Result {
        if let (Self::Key { .. }, Scope::Cluster) = (&self, scope) {
            let cluster_of = async |client: Client| {
                weft_client::once!(client, "WEFT_KEY", cluster.info(weft_proto::v1::InfoRequest {}))
                    .map(|info| info.cluster_id)
            };
            let of_key = cluster_of(self.connect(connection, scope, context).await??).await?;
            if of_key != cluster_of(Client::connect(connection).await?).await? {
                let why = format!(
                    "the command logs in with ssh, and {} is in another cluster",
                    connection.host
                );
                return Err(CliError::refused("WEFT_KEY", why)
                    .or_hint("unset it, and choose the cluster with --context"));
            }
        }
        let Self::Context(selected) = self else { return Ok(()) };
        match selected.connect(connection, scope, context.err).await {
            Ok(client) => client.host().clone_into(&mut connection.host),
            Err(Error::Unreachable { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}
