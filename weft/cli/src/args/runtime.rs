//! Commands for the processes, resources and files of containers, and for events.

use clap::{Args, Subcommand};
use weft_docker_types::values::{self, Since};

use super::run::WaitArgs as Containers;
use crate::options::resources::ResourceFlags;

#[derive(Debug, Subcommand)]
pub enum RuntimeVerb {
    /// Copy files between a container and the local filesystem
    Cp(CpArgs),
    /// Pause all processes within one or more containers
    Pause(Containers),
    /// Resume all processes within one or more containers
    Unpause(Containers),
    /// Rename a container
    Rename { container: String, new_name: String },
    /// Display the resource usage of containers
    Stats(StatsArgs),
    /// Change the limits or the restart policy of one or more containers
    Update(UpdateArgs),
}

#[derive(Debug, Args)]
pub struct CpArgs {
    /// Keep the owners of the files
    #[arg(short, long)]
    pub archive: bool,
    /// Follow a symbolic link at the end of the source path
    #[arg(short = 'L', long)]
    pub follow_link: bool,
    /// Do not report the result on a terminal
    #[arg(short, long)]
    pub quiet: bool,
    /// CONTAINER:PATH, a local path, or - for a tar archive on standard input
    pub source: String,
    /// CONTAINER:PATH, a local path, or - for a tar archive on standard output
    pub destination: String,
}

#[derive(Debug, Args)]
pub struct StatsArgs {
    /// Show all containers (default shows just running)
    #[arg(short, long)]
    pub all: bool,
    /// Print one table and exit
    #[arg(long)]
    pub no_stream: bool,
    /// Do not truncate output
    #[arg(long)]
    pub no_trunc: bool,
    /// Format output as json, "table TEMPLATE" or with a Go template
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
    #[arg(value_name = "CONTAINER")]
    pub containers: Vec<String>,
}

#[derive(Debug, Args)]
pub struct ServiceStatsArgs {
    /// Print one table and exit
    #[arg(long)]
    pub no_stream: bool,
    /// Format output as json, "table TEMPLATE" or with a Go template
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Services to show [default: all]
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

#[derive(Debug, Args)]
pub struct UpdateArgs {
    #[arg(required = true, value_name = "CONTAINER")]
    pub containers: Vec<String>,
    /// Restart policy: no, always, unless-stopped, on-failure[:max-retries]
    #[arg(long, value_name = "POLICY", value_parser = values::run::restart)]
    pub restart: Option<String>,
    #[command(flatten)]
    pub resources: ResourceFlags,
}

#[derive(Debug, Args)]
pub struct TopArgs {
    pub container: Option<String>,
    /// Options for ps(1), such as aux
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub ps_options: Vec<String>,
}

#[derive(Debug, Args)]
pub struct EventsArgs {
    /// Start with the events since a timestamp (2026-01-02T15:04:05Z, UNIX seconds) or relative time (10m)
    #[arg(long, value_name = "TIME", value_parser = values::since)]
    pub since: Option<Since>,
    /// End at this time; 0s is now
    #[arg(long, value_name = "TIME", value_parser = values::since)]
    pub until: Option<Since>,
    /// Filter events, such as type=container, event=die or service=web
    #[arg(short, long = "filter", value_name = "K=V")]
    pub filters: Vec<String>,
    /// Format output as json or with a Go template
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
}
