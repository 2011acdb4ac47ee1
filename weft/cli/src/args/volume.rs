//! `weft volume ...`

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use weft_docker_types::values;

use super::ListArgs;

#[derive(Debug, Subcommand)]
pub enum VolumeCommand {
    /// Create a volume
    Create(VolumeCreateArgs),
    /// List volumes
    #[command(visible_alias = "list")]
    Ls(VolumeLsArgs),
    /// Display detailed information on one or more volumes
    Inspect(VolumeInspectArgs),
    /// Remove one or more volumes
    #[command(visible_alias = "remove")]
    Rm(VolumeRmArgs),
    /// Write a consistent archive of a volume, which may be in use
    Backup(VolumeBackupArgs),
    /// Create a volume from an archive, or replace all its files
    Restore(VolumeRestoreArgs),
    /// Remove unused volumes
    Prune(VolumePruneArgs),
    /// Make the tasks that mount a volume use its copy on a node
    Bind(VolumeBindArgs),
    /// Let the tasks that mount a volume start without its data, on any node
    Forget(VolumeForgetArgs),
    /// Move a volume and its tasks to another node, copying the data while they run
    Move(super::volume_move::VolumeMoveArgs),
    /// List the current and recent moves of volumes
    Moves(ListArgs),
}

#[derive(Debug, Args)]
pub struct VolumeCreateArgs {
    /// Volume driver: local, or a plugin
    #[arg(short, long, default_value = "local", value_parser = values::mount::plugin)]
    pub driver: String,
    /// Set metadata on the volume
    #[arg(long, value_name = "K=V", value_parser = values::label)]
    pub label: Vec<(String, String)>,
    /// Set an option of the driver; for local: type=nfs, device=:/export or o=addr=10.0.0.9,rw
    #[arg(short, long, value_name = "K=V", value_parser = values::option)]
    pub opt: Vec<(String, String)>,
    /// Volume name [default: random]
    pub name: Option<String>,
}

#[derive(Debug, Args)]
pub struct VolumeInspectArgs {
    #[arg(required = true, value_name = "VOLUME")]
    pub volumes: Vec<String>,
    /// Format output as json or with a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
}

#[derive(Debug, Args)]
pub struct VolumeRmArgs {
    /// Do not fail if a volume does not exist, or if its plugin does not remove it
    #[arg(short, long)]
    pub force: bool,
    #[arg(required = true, value_name = "VOLUME")]
    pub volumes: Vec<String>,
}

#[derive(Debug, Args)]
pub struct VolumePruneArgs {
    #[command(flatten)]
    pub only: super::PruneFilterArgs,
    /// Remove all unused volumes, not just anonymous ones
    #[arg(short, long)]
    pub all: bool,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    pub force: bool,
}

#[derive(Debug, Args)]
pub struct VolumeLsArgs {
    #[command(flatten)]
    pub list: ListArgs,
    /// Display only the volumes that are bound to nodes of the cluster
    #[arg(long)]
    pub cluster: bool,
    /// Include the volumes of all nodes, also with --quiet or --format
    #[arg(long)]
    pub all_nodes: bool,
}

#[derive(Debug, Args)]
pub struct VolumeBackupArgs {
    /// Write to a file instead of standard output
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Stop the containers that write to the volume and start them again, instead of pausing them
    #[arg(long)]
    pub stop: bool,
    /// With --stop: stop a member of a database even if another one may be missing
    #[arg(long, requires = "stop")]
    pub force: bool,
    /// Pause nothing and need no space on the node; files that change may be inconsistent
    #[arg(long, conflicts_with = "stop")]
    pub live: bool,
    /// Do not compress with zstd; the default for a file whose name ends in .tar
    #[arg(long)]
    pub no_compress: bool,
    /// Replace a backup that has files even if the volume is empty
    #[arg(long)]
    pub allow_empty: bool,
    /// Print only warnings and errors
    #[arg(short, long)]
    pub quiet: bool,
    #[arg(value_name = "VOLUME")]
    pub volume: String,
}

impl VolumeBackupArgs {
    /// Returns `None` for standard output.
    pub fn file(&self) -> Option<&Path> {
        self.output.as_deref().filter(|path| *path != Path::new("-"))
    }
}

#[derive(Debug, Args)]
pub struct VolumeRestoreArgs {
    #[arg(value_name = "VOLUME")]
    pub volume: String,
    /// Archive of `weft volume backup` [default: standard input]
    #[arg(value_name = "FILE")]
    pub file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct VolumeBindArgs {
    /// Stop running tasks that use a copy on another node
    #[arg(short, long)]
    pub force: bool,
    #[command(flatten)]
    pub claim: super::volume_move::ClaimArgs,
    /// Name of the volume, or path of a host's directory
    #[arg(value_name = "VOLUME")]
    pub volume: String,
    /// Node that has the data
    #[arg(value_name = "NODE")]
    pub target: String,
}

#[derive(Debug, Args)]
pub struct VolumeForgetArgs {
    /// Stop running tasks that use the volume
    #[arg(short, long)]
    pub force: bool,
    #[command(flatten)]
    pub claim: super::volume_move::ClaimArgs,
    /// Name of a volume, or path of a host's directory
    #[arg(required = true, value_name = "VOLUME")]
    pub volumes: Vec<String>,
}
