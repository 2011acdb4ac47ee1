//! `weft stack ...` and `weft import ...`

use std::path::PathBuf;

use clap::{
    Args, Subcommand,
    builder::{PossibleValuesParser, TypedValueParser},
};
pub use weft_stackfile::ResolveImage;

use super::{ListArgs, rollout::WaitArgs};

#[derive(Debug, Subcommand)]
pub enum StackCommand {
    /// Deploy a new stack or update an existing one
    #[command(visible_alias = "up")]
    Deploy(StackDeployArgs),
    /// Check and merge stack files, and print the result
    Config(StackConfigArgs),
    /// List stacks
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// List the tasks of a stack
    Ps(StackPsArgs),
    /// List the services of a stack
    Services(StackListArgs),
    /// Show the logs of all services of a stack
    Logs {
        stack: String,
        #[command(flatten)]
        flags: super::service::TaskLogFlags,
    },
    /// List the last ten releases of a stack
    History(StackListArgs),
    /// Return a stack to an earlier release
    Rollback(StackRollbackArgs),
    /// Remove one or more stacks, except for their volumes
    #[command(visible_aliases = ["remove", "down"])]
    Rm(StackRmArgs),
}

#[derive(Debug, Default, Args)]
pub struct StackFiles {
    /// Stack file, or - for standard input; later files override earlier ones
    #[arg(short, long, required = true, value_name = "FILE", value_delimiter = ',')]
    pub compose_file: Vec<PathBuf>,
    /// File with the values of variables [default: .env beside the first stack file]
    #[arg(long, value_name = "FILE")]
    pub env_file: Vec<PathBuf>,
    /// Include the services of a profile
    #[arg(long, value_name = "NAME")]
    pub profile: Vec<String>,
}

fn resolve_image() -> impl TypedValueParser<Value = ResolveImage> {
    PossibleValuesParser::new(["always", "changed", "never"]).map(|word| {
        match word.to_ascii_lowercase().as_str() {
            "changed" => ResolveImage::Changed,
            "never" => ResolveImage::Never,
            _ => ResolveImage::Always,
        }
    })
}

/// Options shared by `stack deploy` and `import swarm`.
#[derive(Debug, Args)]
pub struct DeployFlags {
    /// Show what would change, and change nothing
    #[arg(long, visible_alias = "dry-run")]
    pub plan: bool,
    /// Send registry credentials to the nodes
    #[arg(long)]
    pub with_registry_auth: bool,
    /// When to look up the digest of an image
    #[arg(long, value_parser = resolve_image(), value_name = "WHEN", default_value = "always")]
    pub resolve_image: ResolveImage,
    /// Pause the update after this many tasks of each service
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub pause_after: Option<u32>,
    #[command(flatten)]
    pub wait: WaitArgs,
}

#[derive(Debug, Args)]
pub struct StackDeployArgs {
    #[command(flatten)]
    pub files: StackFiles,
    /// Remove the services, networks, secrets and configs that the files no longer have
    #[arg(long)]
    pub prune: bool,
    /// Build the images of services that have a `build` key, and send them to the cluster
    #[arg(long)]
    pub build: bool,
    /// Program that builds [default: the first that works]
    #[arg(long, value_name = "PROGRAM", ignore_case = true, requires = "build")]
    pub builder: Option<super::image::Tool>,
    #[command(flatten)]
    pub flags: DeployFlags,
    /// Name of the stack [default: `name` in the file]
    #[arg(value_parser = stack_name)]
    pub stack: Option<String>,
}

#[derive(Debug, Args)]
pub struct StackConfigArgs {
    #[command(flatten)]
    pub files: StackFiles,
    /// Do not replace variables
    #[arg(long)]
    pub skip_interpolation: bool,
    /// Print the request of `stack deploy` for the API, as JSON; it has the contents of secrets
    #[arg(long, conflicts_with = "skip_interpolation")]
    pub request: bool,
    /// With --request: remove the objects that the files no longer have
    #[arg(long, requires = "request")]
    pub prune: bool,
    /// With --request: include registry credentials for the nodes
    #[arg(long, requires = "request")]
    pub with_registry_auth: bool,
    /// With --request: name of the stack [default: `name` in the file]
    #[arg(value_parser = stack_name, requires = "request")]
    pub stack: Option<String>,
}

#[derive(Debug, Args)]
pub struct StackListArgs {
    pub stack: String,
    #[command(flatten)]
    pub list: ListArgs,
}

#[derive(Debug, Args)]
pub struct StackPsArgs {
    #[command(flatten)]
    pub of: StackListArgs,
    /// Do not map IDs to names
    #[arg(long)]
    pub no_resolve: bool,
}

#[derive(Debug, Args)]
pub struct StackRollbackArgs {
    pub stack: String,
    /// Number of the release [default: the latest earlier one that has not failed]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub release: Option<u64>,
    #[command(flatten)]
    pub restrictions: super::rollout::RestrictionArgs,
    /// Show what would change, and change nothing
    #[arg(long, visible_alias = "dry-run")]
    pub plan: bool,
    #[command(flatten)]
    pub wait: WaitArgs,
}

#[derive(Debug, Args)]
pub struct StackRmArgs {
    #[arg(required = true, value_name = "STACK", value_parser = stack_name)]
    pub stacks: Vec<String>,
    /// Do not wait for the tasks to stop; their networks are not removed then
    #[arg(short, long)]
    pub detach: bool,
}

#[derive(Debug, Subcommand)]
pub enum ImportCommand {
    /// Print the objects of a Docker Swarm as stack files, or create them in this cluster
    Swarm(ImportSwarmArgs),
}

#[derive(Debug, Args)]
pub struct ImportSwarmArgs {
    /// Docker's socket on a manager of the Swarm; it is only read from
    #[arg(
        long,
        env = "DOCKER_HOST",
        default_value = "unix:///var/run/docker.sock",
        value_name = "URI"
    )]
    pub from: String,
    /// Create the objects in this cluster, and copy the labels of the nodes
    #[arg(long)]
    pub apply: bool,
    /// Write one file for each stack into this directory
    #[arg(short, long, value_name = "DIR", conflicts_with_all = ["apply", "plan"])]
    pub output: Option<PathBuf>,
    /// Directory with the content of each secret, in a file with its name
    #[arg(long, value_name = "DIR")]
    pub secrets: Option<PathBuf>,
    /// Add N to all published ports, while the Swarm still has them
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub port_offset: u16,
    #[command(flatten)]
    pub flags: DeployFlags,
    /// Only these stacks and services, with what they use
    #[arg(value_name = "STACK|SERVICE")]
    pub only: Vec<String>,
}

impl ImportSwarmArgs {
    /// Returns whether the command works without a cluster.
    pub fn only_prints(&self) -> bool {
        !(self.apply || self.flags.plan)
    }
}

/// Checks the name of a stack, which is the beginning of the names of its services.
pub fn stack_name(text: &str) -> Result<String, String> {
    let name = weft_docker_types::values::file_name(text).ok().filter(|name| !name.contains('.'));
    name.ok_or_else(|| "expected up to 63 letters, digits, `_` and `-`".into())
}
