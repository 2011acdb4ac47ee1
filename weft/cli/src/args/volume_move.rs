//! `weft volume move` and `weft node drain`

use clap::Args;

#[derive(Debug, Args)]
pub struct VolumeMoveArgs {
    /// Show what would move and stop, and change nothing
    #[arg(long, conflicts_with = "detach")]
    pub plan: bool,
    /// Exit without waiting for the move
    #[arg(short, long)]
    pub detach: bool,
    /// End the move of the volume, and leave it where it is
    #[arg(long, conflicts_with_all = ["plan", "detach", "target"])]
    pub cancel: bool,
    #[command(flatten)]
    pub claim: ClaimArgs,
    #[arg(value_name = "VOLUME")]
    pub volume: String,
    /// Node to move it to
    #[arg(value_name = "NODE", required_unless_present = "cancel")]
    pub target: Option<String>,
}

#[derive(Debug, Args)]
pub struct NodeDrainArgs {
    /// Show what would move and stop, and change nothing
    #[arg(long)]
    pub plan: bool,
    /// Name or ID, or "self" for this node
    #[arg(value_name = "NODE")]
    pub node: String,
}

#[derive(Debug, Args)]
pub struct ClaimArgs {
    /// Service whose volume is meant, if several volumes have the name
    #[arg(long, value_name = "NAME[.SLOT]")]
    pub service: Option<String>,
}
