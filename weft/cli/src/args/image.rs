//! `weft image ...` and its short forms such as `weft pull`, and logins to registries.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use weft_docker_types::values;

use super::ListArgs;

/// Image commands that exist both as `weft VERB` and as `weft image VERB`.
#[derive(Debug, Subcommand)]
pub enum ImageVerb {
    /// Download an image from a registry
    Pull(PullArgs),
    /// Upload an image to a registry
    Push(PushArgs),
    /// Give an image another name
    Tag(TagArgs),
    /// Load images from a tar archive or STDIN
    Load(LoadArgs),
    /// Save one or more images to a tar archive (streamed to STDOUT by default)
    Save(SaveArgs),
    /// Show the history of an image
    History(HistoryArgs),
}

/// `weft image ...`
#[derive(Debug, Subcommand)]
pub enum ImageCommand {
    /// List images
    #[command(visible_alias = "list")]
    Ls(ImagesArgs),
    /// Display detailed information on one or more images
    Inspect(ImageInspectArgs),
    /// Remove one or more images
    #[command(visible_alias = "remove")]
    Rm(ImageRmArgs),
    #[command(flatten)]
    Verb(ImageVerb),
    /// Send an image from this machine to the cluster, without a registry
    Send(SendArgs),
    /// Remove unused images
    Prune(ImagePruneArgs),
}

#[derive(Debug, Args)]
pub struct SendArgs {
    /// Program that has the image [default: the first that does]
    #[arg(long, value_name = "PROGRAM", ignore_case = true, conflicts_with = "input")]
    pub from: Option<Source>,
    /// Read from a Docker or OCI archive, or from STDIN with "-"
    #[arg(short, long, value_name = "FILE")]
    pub input: Option<PathBuf>,
    /// Do not show the progress
    #[arg(short, long)]
    pub quiet: bool,
    /// Name of the image; with --input, its new name or the one to select
    #[arg(required_unless_present = "input")]
    pub image: Option<String>,
}

/// A program that builds images.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Tool {
    Docker,
    Podman,
    Buildah,
}

/// A program that stores images.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Source {
    Docker,
    Podman,
    Buildah,
    Weft,
}

impl From<Tool> for Source {
    fn from(tool: Tool) -> Self {
        match tool {
            Tool::Docker => Self::Docker,
            Tool::Podman => Self::Podman,
            Tool::Buildah => Self::Buildah,
        }
    }
}

/// When `run` and `create` pull the image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PullPolicy {
    Missing,
    Always,
    Never,
}

/// How the nodes get the image of a service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Args)]
pub struct PinArgs {
    /// Do not pin the image to its digest; each node looks up the name by itself
    #[arg(long)]
    pub no_resolve_image: bool,
    /// Give your registry credentials to the nodes that run the tasks
    #[arg(long)]
    pub with_registry_auth: bool,
}

#[derive(Debug, Args)]
pub struct PullArgs {
    /// Only display the complete name
    #[arg(short, long)]
    pub quiet: bool,
    /// Platform, such as linux/arm64 [default: that of the node]
    #[arg(long, value_parser = values::platform)]
    pub platform: Option<String>,
    /// Image name: [HOST[:PORT]/]NAME[:TAG][@DIGEST]
    pub image: String,
}

#[derive(Debug, Args)]
pub struct PushArgs {
    /// Push all tags of the repository
    #[arg(short, long)]
    pub all_tags: bool,
    /// Only display the complete name
    #[arg(short, long)]
    pub quiet: bool,
    /// Image name: [HOST[:PORT]/]NAME[:TAG]
    pub image: String,
}

#[derive(Debug, Args)]
pub struct TagArgs {
    /// Name or ID of the image
    #[arg(value_name = "SOURCE_IMAGE[:TAG]")]
    pub source: String,
    /// New name
    #[arg(value_name = "TARGET_IMAGE[:TAG]")]
    pub target: String,
}

#[derive(Debug, Args)]
pub struct LoadArgs {
    /// Read from a tar archive file, compressed or not, instead of STDIN
    #[arg(short, long, value_name = "FILE")]
    pub input: Option<PathBuf>,
    /// Accepted for compatibility with Docker, without effect
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
pub struct SaveArgs {
    /// Write to a file instead of STDOUT
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    #[arg(required = true, value_name = "IMAGE")]
    pub images: Vec<String>,
}

#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// Only display IDs
    #[arg(short, long)]
    pub quiet: bool,
    /// Do not truncate output
    #[arg(long)]
    pub no_trunc: bool,
    /// Format output as json, "table TEMPLATE" or with a Go template
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
    pub image: String,
}

#[derive(Debug, Args)]
pub struct ImagesArgs {
    /// Accepted for compatibility with Docker, without effect
    #[arg(short, long)]
    pub all: bool,
    /// Show digests
    #[arg(long)]
    pub digests: bool,
    #[command(flatten)]
    pub list: ListArgs,
    /// Only list images of this name; * and ? are wildcards
    #[arg(value_name = "REPOSITORY[:TAG]")]
    pub name: Option<String>,
}

#[derive(Debug, Args)]
pub struct ImageInspectArgs {
    #[arg(required = true, value_name = "IMAGE")]
    pub images: Vec<String>,
    /// Format output as json or with a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
}

#[derive(Debug, Args)]
pub struct ImageRmArgs {
    /// Force removal of the image: all of its names, also if a stopped container uses it
    #[arg(short, long)]
    pub force: bool,
    #[arg(required = true, value_name = "IMAGE")]
    pub images: Vec<String>,
}

#[derive(Debug, Args)]
pub struct ImagePruneArgs {
    #[command(flatten)]
    pub only: super::PruneFilterArgs,
    /// Remove all unused images, not just dangling ones
    #[arg(short, long)]
    pub all: bool,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    pub force: bool,
}

#[derive(Debug, Args)]
pub struct LoginArgs {
    /// Username
    #[arg(short, long)]
    pub username: Option<String>,
    /// Password or access token; other users of this machine can see it in the process list
    #[arg(short, long, allow_hyphen_values = true)]
    pub password: Option<String>,
    /// Take the password from STDIN
    #[arg(long)]
    pub password_stdin: bool,
    /// Registry, such as registry.example:5000 [default: Docker Hub]
    pub server: Option<String>,
}

#[derive(Debug, Args)]
pub struct LogoutArgs {
    /// Registry, such as registry.example:5000 [default: Docker Hub]
    pub server: Option<String>,
}
