//! Container commands, and `inspect` for objects of any kind.

use clap::{Args, Subcommand, ValueEnum};
use weft_docker_types::{
    detach_keys::Keys,
    values::{self, Since, Tail},
};

use super::{ListArgs, WithLongHelp, run, runtime};

/// Container commands that exist both as `weft VERB` and as `weft container VERB`.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Create and run a new container from an image
    #[command(disable_help_flag = true)]
    Run(Box<WithLongHelp<run::RunArgs>>),
    /// Create a new container
    #[command(disable_help_flag = true)]
    Create(Box<WithLongHelp<run::CreateArgs>>),
    /// Start one or more stopped containers
    Start(run::StartArgs),
    /// Stop one or more running containers
    Stop(StopArgs),
    /// Restart one or more containers
    Restart(StopArgs),
    /// Kill one or more running containers
    Kill(KillArgs),
    /// Remove one or more containers
    #[command(alias = "remove")]
    Rm(run::RmArgs),
    /// Block until one or more containers stop, then print their exit codes
    Wait(run::WaitArgs),
    /// List port mappings for a container
    Port(run::PortArgs),
    /// Execute a command in a running container
    Exec(ExecArgs),
    /// Fetch the logs of a container
    Logs(LogsArgs),
    #[command(flatten)]
    Layer(super::layer::LayerVerb),
    #[command(flatten)]
    Runtime(runtime::RuntimeVerb),
}

/// `weft container ...`
#[derive(Debug, Subcommand)]
pub enum ContainerCommand {
    /// List containers
    #[command(visible_aliases = ["ps", "list"])]
    Ls(PsArgs),
    #[command(flatten)]
    Verb(Verb),
    /// Display detailed information on one or more containers
    Inspect(ContainerInspectArgs),
    /// Attach local standard input, output, and error streams to a running container
    Attach(ContainerAttachArgs),
    /// Display the running processes of a container
    Top(runtime::TopArgs),
    /// Remove all stopped containers
    Prune(ContainerPruneArgs),
}

#[derive(Debug, Args)]
pub struct ContainerInspectArgs {
    #[arg(required = true, value_name = "CONTAINER")]
    pub containers: Vec<String>,
    /// Format output as json or with a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
}

#[derive(Debug, Args)]
pub struct ContainerAttachArgs {
    pub container: String,
    #[command(flatten)]
    pub flags: AttachFlags,
}

/// Flags for attaching to a running container.
#[derive(Debug, Clone, Args)]
pub struct AttachFlags {
    /// Do not attach STDIN
    #[arg(long)]
    pub no_stdin: bool,
    /// Proxy all received signals to the process
    #[arg(long, action = clap::ArgAction::Set, default_value = "true")]
    pub sig_proxy: bool,
    /// Override the key sequence for detaching a container
    #[arg(long, value_name = "KEYS", default_value = "ctrl-p,ctrl-q")]
    pub detach_keys: Keys,
}

#[derive(Debug, Args)]
pub struct ContainerPruneArgs {
    #[command(flatten)]
    pub only: super::PruneFilterArgs,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    pub force: bool,
}

#[derive(Debug, Args)]
pub struct PsArgs {
    /// Show all containers (default shows just running)
    #[arg(short, long)]
    pub all: bool,
    /// Show the last N created containers (includes all states)
    #[arg(short = 'n', long, value_name = "N")]
    pub last: Option<usize>,
    /// Show the latest created container (includes all states)
    #[arg(short, long)]
    pub latest: bool,
    /// Display how much each container has written
    #[arg(short, long)]
    pub size: bool,
    #[command(flatten)]
    pub list: ListArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ObjectKind {
    Container,
    Image,
    Network,
    Volume,
    Service,
    Node,
    Task,
    Secret,
    Config,
    Plugin,
}

#[derive(Debug, Args)]
pub struct InspectArgs {
    #[arg(required = true, value_name = "NAME|ID")]
    pub objects: Vec<String>,
    /// Format output as json or with a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Only inspect objects of the given type
    #[arg(long = "type", value_enum)]
    pub kind: Option<ObjectKind>,
}

#[derive(Debug, Args)]
pub struct ExecArgs {
    /// Keep STDIN open even if not attached
    #[arg(short, long)]
    pub interactive: bool,
    /// Allocate a pseudo-TTY
    #[arg(short, long)]
    pub tty: bool,
    /// Detached mode: run command in the background
    #[arg(short, long)]
    pub detach: bool,
    /// Set environment variables; K alone copies the local value
    #[arg(short, long, value_name = "K[=V]", value_parser = values::env)]
    pub env: Vec<String>,
    /// Read environment variables from a file, one K=V or K per line; quotes, inline comments and trailing spaces are kept
    #[arg(long, value_name = "FILE")]
    pub env_file: Vec<std::path::PathBuf>,
    /// Working directory inside the container
    #[arg(short, long, value_name = "DIR")]
    pub workdir: Option<String>,
    /// Username or UID: NAME|UID[:GROUP|GID]
    #[arg(short, long)]
    pub user: Option<String>,
    pub container: String,
    /// Command and its arguments
    #[arg(
        required = true,
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "COMMAND"
    )]
    pub command: Vec<String>,
}

#[derive(Debug, Clone, Args)]
pub struct LogFlags {
    /// Show the labels and variables that the log options select
    #[arg(long)]
    pub details: bool,
    /// Follow log output
    #[arg(short, long)]
    pub follow: bool,
    /// Number of lines to show from the end of the logs
    #[arg(short = 'n', long, value_name = "N", default_value = "all", value_parser = values::tail)]
    pub tail: Tail,
    /// Show logs since timestamp (2026-01-02T15:04:05Z, UNIX seconds) or relative (10m for 10 minutes)
    #[arg(long, value_name = "TIME", value_parser = values::since)]
    pub since: Option<Since>,
    /// Show logs before a timestamp or relative time, as for --since
    #[arg(long, value_name = "TIME", value_parser = values::since)]
    pub until: Option<Since>,
    /// Show timestamps
    #[arg(short, long)]
    pub timestamps: bool,
}

#[derive(Debug, Args)]
pub struct LogsArgs {
    #[command(flatten)]
    pub flags: LogFlags,
    pub container: String,
}

#[derive(Debug, Args)]
pub struct StopArgs {
    /// Seconds to wait before killing the container [default: its --stop-timeout]
    #[arg(short = 't', long = "timeout", visible_alias = "time", value_name = "SECONDS",
          value_parser = values::seconds)]
    pub timeout: Option<u32>,
    #[arg(required = true, value_name = "CONTAINER")]
    pub containers: Vec<String>,
}

#[derive(Debug, Args)]
pub struct KillArgs {
    /// Signal to send to the container, by name or number
    #[arg(short, long, default_value = "KILL", value_parser = values::signal)]
    pub signal: u32,
    #[arg(required = true, value_name = "CONTAINER")]
    pub containers: Vec<String>,
}
