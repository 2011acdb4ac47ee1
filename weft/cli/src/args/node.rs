//! `weft node ...`

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use weft_docker_types::values;

use super::{
    ListArgs,
    cluster::{AvailabilityArg, RoleArg},
};

#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// List nodes in the cluster
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Display detailed information on one or more nodes
    Inspect(NodeInspectArgs),
    /// List tasks running on one or more nodes
    Ps(NodePsArgs),
    /// Show the path of each encrypted or broken link of a node
    Links(NodeLinksArgs),
    /// Update a node
    Update(NodeUpdateArgs),
    /// Move all tasks and bound volumes off a node, and wait until it is empty
    Drain(super::volume_move::NodeDrainArgs),
    /// Promote one or more nodes to manager in the cluster
    Promote(NodeNames),
    /// Demote one or more nodes from manager in the cluster
    Demote(NodeNames),
    /// Remove one or more nodes from the cluster
    #[command(visible_alias = "remove")]
    Rm(NodeRmArgs),
}

#[derive(Debug, Args)]
pub struct NodeInspectArgs {
    /// Names or IDs, or "self" for this node
    #[arg(required = true, value_name = "NODE")]
    pub nodes: Vec<String>,
    /// Format output as json or with a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Print the information in a human-friendly format
    #[arg(long, conflicts_with = "format")]
    pub pretty: bool,
}

#[derive(Debug, Args)]
pub struct NodeLinksArgs {
    /// Also show the loss, and the links of plain networks that work
    #[arg(short, long)]
    pub all: bool,
    /// Name or ID, or "self" for this node
    #[arg(value_name = "NODE", default_value = "self")]
    pub node: String,
    #[command(flatten)]
    pub list: ListArgs,
}

#[derive(Debug, Args)]
pub struct NodePsArgs {
    /// Names or IDs, or "self" for this node
    #[arg(value_name = "NODE", default_value = "self")]
    pub nodes: Vec<String>,
    #[command(flatten)]
    pub list: ListArgs,
    /// Do not map IDs to names
    #[arg(long)]
    pub no_resolve: bool,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("change").required(true).multiple(true)
    .args(["availability", "role", "label_add", "label_rm", "down_after", "relay", "rotate_key"]))]
pub struct NodeUpdateArgs {
    /// Availability of the node
    #[arg(long, value_enum)]
    pub availability: Option<AvailabilityArg>,
    /// Role of the node
    #[arg(long, value_enum)]
    pub role: Option<RoleArg>,
    /// Add or update a node label
    #[arg(long, value_name = "K=V", value_parser = values::label)]
    pub label_add: Vec<(String, String)>,
    /// Remove a node label by its key
    #[arg(long, value_name = "K")]
    pub label_rm: Vec<String>,
    /// Time without a heartbeat after which the node is down and its tasks are replaced: 5s to 24h,
    /// or "default" for 8s
    #[arg(long, value_name = "DURATION", value_parser = values::duration_or_default)]
    pub down_after: Option<Duration>,
    /// Relay encrypted packets between nodes behind NAT, as managers do by default
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub relay: Option<bool>,
    /// Rotate the WireGuard key of the node without packet loss
    #[arg(long)]
    pub rotate_key: bool,
    pub node: String,
}

#[derive(Debug, Args)]
pub struct NodeNames {
    #[arg(required = true, value_name = "NODE")]
    pub nodes: Vec<String>,
}

#[derive(Debug, Args)]
pub struct NodeRmArgs {
    /// Force remove a node from the cluster
    #[arg(short, long)]
    pub force: bool,
    #[arg(required = true, value_name = "NODE")]
    pub nodes: Vec<String>,
}
