//! `weft compose ...`

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use weft_docker_types::values;

use super::{
    ListArgs,
    image::Tool,
    service::{OneOffFlags, TaskLogFlags},
    stack::stack_name,
};

#[derive(Debug, Args)]
pub struct ComposeArgs {
    #[command(flatten)]
    pub project: ProjectFlags,
    /// Has no effect
    #[arg(long, hide = true, global = true, value_name = "STYLE")]
    pub progress: Option<String>,
    /// Has no effect
    #[arg(long, hide = true, value_name = "WHEN")]
    pub ansi: Option<String>,
    /// Has no effect
    #[arg(long, hide = true)]
    pub verbose: bool,
    /// Has no effect: `deploy` always applies
    #[arg(long, hide = true)]
    pub compatibility: bool,
    #[command(subcommand)]
    pub command: ComposeCommand,
}

#[derive(Debug, Clone, Args)]
pub struct ProjectFlags {
    /// Compose file; later files override earlier ones [default: compose.yaml and its override]
    #[arg(short, long)]
    pub file: Vec<PathBuf>,
    /// Name of the project and its stack [default: `name` in the file, or its directory]
    #[arg(short, long, value_name = "NAME", value_parser = stack_name)]
    pub project_name: Option<String>,
    /// Start of relative paths [default: the directory of the first file]
    #[arg(long, value_name = "DIR")]
    pub project_directory: Option<PathBuf>,
    /// File with the values of variables [default: .env]
    #[arg(long, value_name = "FILE")]
    pub env_file: Vec<PathBuf>,
    /// Include the services of a profile
    #[arg(long, value_name = "NAME")]
    pub profile: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub enum ComposeCommand {
    /// Build and deploy the project, and wait for its services
    Up {
        #[command(flatten)]
        args: UpArgs,
        #[command(flatten)]
        foreground: ForegroundFlags,
    },
    /// Remove services, and the networks, secrets and configs that no others use
    Down(DownArgs),
    /// List the tasks of the project
    Ps {
        /// Also list the tasks that have ended
        #[arg(short, long)]
        all: bool,
        #[command(flatten)]
        list: ListArgs,
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Show the logs of services
    Logs {
        #[command(flatten)]
        flags: TaskLogFlags,
        /// Slot of the task
        #[arg(long, value_name = "N", requires = "services")]
        index: Option<u32>,
        /// Like --raw
        #[arg(long, hide = true)]
        no_log_prefix: bool,
        /// Has no effect
        #[arg(long, hide = true)]
        no_color: bool,
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Run a command in a running task of a service
    Exec {
        /// Run the command in the background
        #[arg(short, long)]
        detach: bool,
        /// Slot of the task
        #[arg(long, value_name = "N")]
        index: Option<u32>,
        #[command(flatten)]
        line: CommandLine,
    },
    /// Run a one-off command in a new task of a service
    Run(ComposeRunArgs),
    /// Like `up --no-start`
    Create(UpArgs),
    /// Change the number of tasks of deployed services, and nothing else
    Scale {
        /// Has no effect: no other service is changed
        #[arg(long)]
        no_deps: bool,
        #[arg(required = true, value_name = "SERVICE=N", value_parser = scale)]
        counts: Vec<(String, u32)>,
    },
    /// Build the images of services, and send them to the cluster
    Build(BuildArgs),
    /// Look up the newest images of services, for the next `up`
    Pull(PullArgs),
    /// Stop the containers of services, and keep their files
    Stop {
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Start stopped services, and those that they depend on
    Start {
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Remove stopped services
    Rm(RmArgs),
    /// Wait for the containers of services to end, and exit with their code
    Wait {
        /// Then run `down`
        #[arg(long)]
        down_project: bool,
        #[arg(required = true, value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Restart the containers of services [default: all but jobs]
    Restart {
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Copy files from the first task of a service, or to all of its tasks
    Cp(ComposeCpArgs),
    /// List the projects and stacks that have running tasks
    Ls {
        /// Also list those without running tasks
        #[arg(short, long)]
        all: bool,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Show the version of this program
    Version(VersionArgs),
    /// Check and merge the files, and print the result
    Config(ComposeConfigArgs),
}

#[derive(Debug, Args)]
pub struct ComposeConfigArgs {
    /// Only check the files
    #[arg(short, long)]
    pub quiet: bool,
    /// Print only the names of the services
    #[arg(long)]
    pub services: bool,
    /// Leave variables as they are written, and include all profiles
    #[arg(long)]
    pub no_interpolate: bool,
    /// Print the request of `up --no-build` for the API, as JSON; it has the contents of secrets
    #[arg(long, conflicts_with_all = ["quiet", "services", "no_interpolate"])]
    pub request: bool,
    /// With --request: remove the services that the files no longer have
    #[arg(long, requires = "request")]
    pub remove_orphans: bool,
    /// With --request: include registry credentials for the nodes
    #[arg(long, requires = "request")]
    pub with_registry_auth: bool,
    /// With --request: let new volumes start without the files of the project's directories
    #[arg(long, requires = "request")]
    pub no_copy_data: bool,
}

#[derive(Debug, Default, PartialEq, Eq, Args)]
#[group(conflicts_with_all = ["detach", "wait", "no_wait", "no_start", "wait_timeout", "pause_after"])]
pub struct ForegroundFlags {
    /// Follow the logs, and stop the services when a container exits
    #[arg(long)]
    pub abort_on_container_exit: bool,
    /// Follow the logs, and stop the services when a container fails
    #[arg(long, conflicts_with = "abort_on_container_exit")]
    pub abort_on_container_failure: bool,
    /// Like --abort-on-container-exit, and exit with the code of this service
    #[arg(long, value_name = "SERVICE")]
    pub exit_code_from: Option<String>,
    /// Follow the logs of only this service; Ctrl-C stops the services
    #[arg(long, value_name = "SERVICE")]
    pub attach: Vec<String>,
    /// Follow the logs, also of dependencies; Ctrl-C stops the services
    #[arg(long, conflicts_with = "attach")]
    pub attach_dependencies: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Pull {
    Always,
    Missing,
    Never,
    #[default]
    Policy,
}

#[derive(Debug, Clone, Copy, Default, Args)]
pub struct DataFlags {
    /// Fill new volumes from the project's directories, and from its volumes in the local Docker [default: ask]
    #[arg(long)]
    pub copy_data: bool,
    /// Leave new volumes empty, even if their directories have files
    #[arg(long, conflicts_with = "copy_data")]
    pub no_copy_data: bool,
}

#[derive(Debug, Args)]
pub struct ComposeRunArgs {
    /// Run the command in the background, and print the name of its job
    #[arg(short, long)]
    pub detach: bool,
    /// With --detach: remove the job when the command has ended
    #[arg(long)]
    pub rm: bool,
    /// Do not start the services that it depends on
    #[arg(long)]
    pub no_deps: bool,
    /// Fail if this machine has no builder, instead of using the deployed image
    #[arg(long)]
    pub build: bool,
    /// When to look up what the tag of an image refers to
    #[arg(long, value_enum, value_name = "WHEN", default_value = "policy")]
    pub pull: Pull,
    /// Has no effect
    #[arg(long, hide = true)]
    pub quiet_pull: bool,
    /// Also mount a volume, or an absolute path of the context's node
    #[arg(short, long, alias = "volumes", value_name = "SOURCE:TARGET[:ro]", value_parser = volume)]
    pub volume: Vec<weft_proto::v1::Mount>,
    /// File with further variables
    #[arg(long, value_name = "FILE")]
    pub env_from_file: Vec<PathBuf>,
    #[command(flatten)]
    pub data: DataFlags,
    #[command(flatten)]
    pub line: CommandLine,
}

#[derive(Debug, Args)]
pub struct BuildArgs {
    /// Value of an argument of the Dockerfiles
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub build_arg: Vec<String>,
    /// Repeat all steps
    #[arg(long)]
    pub no_cache: bool,
    /// Look for newer base images
    #[arg(long)]
    pub pull: bool,
    /// Program that builds [default: the first that works]
    #[arg(long, value_name = "PROGRAM", ignore_case = true)]
    pub builder: Option<Tool>,
    /// Suppress progress output
    #[arg(short, long)]
    pub quiet: bool,
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

#[derive(Debug, Args)]
pub struct PullArgs {
    /// Only warn of the images that cannot be pulled
    #[arg(long)]
    pub ignore_pull_failures: bool,
    /// Has no effect: this is the default
    #[arg(long, hide = true)]
    pub ignore_buildable: bool,
    /// Suppress progress output
    #[arg(short, long)]
    pub quiet: bool,
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

#[derive(Debug, Args)]
pub struct RmArgs {
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub force: bool,
    /// Also remove services that are running
    #[arg(short, long)]
    pub stop: bool,
    /// Also delete their volumes that have no name in the files
    #[arg(short, long)]
    pub volumes: bool,
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

#[derive(Debug, Default, Args)]
pub struct UpArgs {
    /// Set by `config --request`, which must send neither images nor data.
    #[arg(skip)]
    pub only_request: bool,
    /// Has no effect: this is the default
    #[arg(short, long)]
    pub detach: bool,
    /// Has no effect: this is the default
    #[arg(long, hide = true)]
    pub wait: bool,
    /// Exit immediately instead of waiting for the services
    #[arg(long, conflicts_with = "wait")]
    pub no_wait: bool,
    /// Has no effect: this is the default
    #[arg(long, hide = true)]
    pub build: bool,
    /// Keep the images of the last build
    #[arg(long, conflicts_with = "build")]
    pub no_build: bool,
    /// Program that builds [default: the first that works]
    #[arg(long, value_name = "PROGRAM", ignore_case = true)]
    pub builder: Option<Tool>,
    /// When to look up what the tag of an image refers to
    #[arg(long, value_enum, value_name = "WHEN", default_value = "policy")]
    pub pull: Pull,
    /// Has no effect
    #[arg(long, hide = true)]
    pub quiet_pull: bool,
    /// Has no effect
    #[arg(long, hide = true, value_name = "BOOL")]
    pub menu: Option<bool>,
    #[command(flatten)]
    pub data: DataFlags,
    /// Also remove the credentials that the nodes have for a registry to which you are not logged in
    #[arg(long)]
    pub with_registry_auth: bool,
    /// Remove the services, networks, secrets and configs that the files no longer have
    #[arg(long, conflicts_with = "services")]
    pub remove_orphans: bool,
    /// Do not deploy the services that the named ones depend on
    #[arg(long)]
    pub no_deps: bool,
    /// Replace the containers even if nothing has changed, but not those of dependencies
    #[arg(long)]
    pub force_recreate: bool,
    /// Leave the services that exist as they are
    #[arg(long, conflicts_with_all = ["force_recreate", "scale"])]
    pub no_recreate: bool,
    /// Create new services as stopped, and start no stopped one
    #[arg(long)]
    pub no_start: bool,
    /// Fail if the services are not ready after this time; the deployment goes on
    #[arg(long, value_name = "SECONDS")]
    pub wait_timeout: Option<u64>,
    /// Number of replicas of a service, instead of that in the file
    #[arg(long, value_name = "SERVICE=N", value_parser = scale)]
    pub scale: Vec<(String, u32)>,
    /// Pause the update after this many tasks of each service
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub pause_after: Option<u32>,
    /// Show what would change, and change nothing
    #[arg(long, visible_alias = "dry-run")]
    pub plan: bool,
    /// Suppress progress output
    #[arg(short, long)]
    pub quiet: bool,
    /// Services to deploy [default: all]
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

#[derive(Debug, Args)]
pub struct DownArgs {
    /// Also delete their volumes, except external ones and those of relative directories
    #[arg(short, long)]
    pub volumes: bool,
    /// Also remove the services that the files do not have
    #[arg(long)]
    pub remove_orphans: bool,
    /// Services to remove [default: those of the files and active profiles]
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

#[derive(Debug, Args)]
pub struct ComposeCpArgs {
    /// Keep the owners of the files
    #[arg(short, long)]
    pub archive: bool,
    /// Follow a symbolic link at the end of the source path
    #[arg(short = 'L', long)]
    pub follow_link: bool,
    /// Slot of the task
    #[arg(long, value_name = "N")]
    pub index: Option<u32>,
    /// SERVICE:PATH, a local path, or - for a tar archive on standard input
    pub source: String,
    /// SERVICE:PATH, a local path, or - for a tar archive on standard output
    pub destination: String,
}

#[derive(Debug, Args)]
pub struct VersionArgs {
    /// Print only the number
    #[arg(long)]
    pub short: bool,
    /// Format of the output
    #[arg(short, long, value_enum, default_value = "pretty")]
    pub format: VersionFormat,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum VersionFormat {
    Pretty,
    Json,
}

fn volume(text: &str) -> Result<weft_proto::v1::Mount, values::ValueError> {
    // In the files, the same path would stand for a volume or a config.
    if text.starts_with('.') {
        return Err("the nodes do not have the project's directory; give an absolute path of the context's node, or use weft compose cp".into());
    }
    values::mount::volume(text)
}

fn scale(text: &str) -> Result<(String, u32), String> {
    let (service, count) = values::key_value(text)?;
    Ok((service, values::replicas(&count)?))
}

#[derive(Debug, Args)]
pub struct CommandLine {
    /// Allocate no terminal, even if standard input and output are one
    #[arg(short = 'T', long, alias = "no-TTY")]
    pub no_tty: bool,
    /// Has no effect: this is the default
    #[arg(short, long, hide = true)]
    pub interactive: bool,
    /// Has no effect: this is the default
    #[arg(short, long, hide = true)]
    pub tty: bool,
    #[command(flatten)]
    pub flags: OneOffFlags,
    /// The service, followed by the command and its arguments
    #[arg(required = true, trailing_var_arg = true, value_name = "SERVICE [COMMAND]")]
    pub words: Vec<String>,
}
