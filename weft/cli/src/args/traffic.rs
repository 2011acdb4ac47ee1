//! Options of `weft flows` and `weft capture`, and the rules of a service.

use std::path::PathBuf;

use clap::Args;
use weft_docker_types::values::{self, Since};

#[derive(Debug, Args)]
pub struct FlowsArgs {
    /// Stack or service [default: all]
    pub stack: Option<String>,
    /// Show only what was denied, and what the rules would deny
    #[arg(long)]
    pub denied: bool,
    /// Keep printing new attempts
    #[arg(short, long)]
    pub follow: bool,
    /// Show flows that were used since a timestamp, or a duration such as 10m
    #[arg(long, value_name = "TIME", value_parser = values::since)]
    pub since: Option<Since>,
    /// Output format: table, json or a Go template
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
}

#[derive(Debug, Args)]
pub struct LearnArgs {
    pub stack: String,
    /// Leave out flows that were last used before a timestamp, or a duration such as 24h
    #[arg(long, value_name = "TIME", value_parser = values::since)]
    pub since: Option<Since>,
}

#[derive(Debug, Args)]
pub struct CaptureArgs {
    /// Service, task or container
    #[arg(value_name = "SERVICE")]
    pub target: String,
    /// Packets to keep, as in tcpdump: protocols, host, net, port, portrange, src, dst, and, or, not
    pub filter: Vec<String>,
    /// Write to a file instead of standard output
    #[arg(short = 'w', long, visible_short_alias = 'o', value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Stop after this many packets
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub count: Option<u64>,
    /// Bytes to keep of each packet
    #[arg(short, long, value_name = "BYTES", default_value_t = 262_144)]
    pub snap_length: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Args)]
pub struct RuleSettings {
    /// Accept only these members of the service's networks; or none, or all
    #[arg(long, value_name = "SERVICE[:PORT]", value_delimiter = ',')]
    pub accept: Vec<String>,
    /// Connect only to these names, addresses or prefixes outside of its networks; or host, none, or all
    #[arg(long, value_name = "DESTINATION[:PORT]", value_delimiter = ',')]
    pub egress: Vec<String>,
    /// Deny nothing, and show in weft flows what the rules would deny
    #[arg(long)]
    pub audit: Option<bool>,
}

#[derive(Clone, Debug, Default, PartialEq, Args)]
pub struct RuleChanges {
    /// Add an accept rule
    #[arg(long, value_name = "SERVICE[:PORT]", value_delimiter = ',')]
    pub accept_add: Vec<String>,
    /// Remove an accept rule
    #[arg(long, value_name = "SERVICE[:PORT]", value_delimiter = ',')]
    pub accept_rm: Vec<String>,
    /// Add an egress rule
    #[arg(long, value_name = "DESTINATION[:PORT]", value_delimiter = ',')]
    pub egress_add: Vec<String>,
    /// Remove an egress rule, and end its connections
    #[arg(long, value_name = "DESTINATION[:PORT]", value_delimiter = ',')]
    pub egress_rm: Vec<String>,
}
