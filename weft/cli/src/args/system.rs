//! `weft system ...`

use std::path::PathBuf;

use clap::Args;

use super::FormatArgs;

#[derive(Debug, clap::Subcommand)]
pub enum SystemCommand {
    /// Show the disk space that images, containers and volumes use
    Df(super::layer::DiskUsageArgs),
    /// Remove unused data: stopped containers, unused networks and dangling images
    Prune(SystemPruneArgs),
    /// Display system-wide information
    Info(FormatArgs),
    /// Show events as they happen
    Events(super::runtime::EventsArgs),
    /// Connect standard input and output to the daemon, for ssh:// hosts
    #[command(hide = true)]
    DialStdio,
    /// Remove all Weft containers, networks and state from this host
    Reset(SystemResetArgs),
}

#[derive(Debug, Args)]
pub struct SystemPruneArgs {
    #[command(flatten)]
    pub only: super::PruneFilterArgs,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    pub force: bool,
    /// Remove all unused images, not just dangling ones
    #[arg(short, long)]
    pub all: bool,
    /// Remove anonymous volumes, too
    #[arg(long)]
    pub volumes: bool,
}

#[derive(Debug, Args)]
pub struct SystemResetArgs {
    /// Do not prompt for confirmation
    #[arg(short, long)]
    pub force: bool,
    /// Keep the state directory; the next daemon restarts the containers, as after a reboot
    #[arg(long)]
    pub keep_state: bool,
    /// State directory of the daemon [default: that of the running daemon; for the default socket, as configured]
    #[arg(long, value_name = "DIR")]
    pub state_dir: Option<PathBuf>,
}
