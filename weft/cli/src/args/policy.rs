//! `weft policy ...`

use std::ops::RangeInclusive;

use clap::{Args, Subcommand};
use weft_docker_types::values;

use super::ListArgs;

#[derive(Debug, Subcommand)]
pub enum PolicyCommand {
    /// Allow connections from one service to another, which then denies all others
    Create(PolicyCreateArgs),
    /// Print the rules that allow what a stack has used, as a stack file
    Learn(super::traffic::LearnArgs),
    /// List policies
    #[command(visible_alias = "list")]
    Ls {
        /// Also list the accept and egress rules of services
        #[arg(short, long)]
        all: bool,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Remove one or more policies
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(required = true, value_name = "POLICY")]
        policies: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub struct PolicyCreateArgs {
    /// Overlay network of both services
    #[arg(long)]
    pub network: String,
    /// Service that may connect
    #[arg(long, value_name = "service=NAME", value_parser = service)]
    pub from: String,
    /// Service to protect
    #[arg(long, value_name = "service=NAME", value_parser = service)]
    pub to: String,
    /// Allowed port or range, such as 5432/tcp [default: all]
    #[arg(long, value_delimiter = ',', value_parser = values::run::ports)]
    pub port: Vec<(RangeInclusive<u32>, String)>,
    /// Print what would be allowed and denied, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Policy name [default: FROM-to-TO]
    pub name: Option<String>,
}

/// Parses `service=NAME` or `NAME`.
fn service(text: &str) -> Result<String, String> {
    match text.split_once('=').unwrap_or(("service", text)) {
        (kind, name) if kind.eq_ignore_ascii_case("service") && !name.is_empty() => Ok(name.into()),
        _ => Err("expected service=NAME".into()),
    }
}
