//! Flags for rolling updates and rollbacks.

use std::time::Duration;

use clap::{Args, ValueEnum};
use weft_docker_types::values;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum OrderArg {
    StopFirst,
    StartFirst,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum FailureArg {
    Pause,
    Continue,
    Rollback,
}

#[derive(Debug, Clone, Default, PartialEq, Args)]
pub struct RolloutFlags {
    /// Maximum number of tasks updated simultaneously (0: all at once)
    #[arg(long, value_name = "N")]
    pub update_parallelism: Option<u32>,
    /// Delay between updates
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub update_delay: Option<Duration>,
    /// Update order
    #[arg(long, value_enum)]
    pub update_order: Option<OrderArg>,
    /// Action on update failure
    #[arg(long, value_enum)]
    pub update_failure_action: Option<FailureArg>,
    /// Time after the start of a task in which its failure counts against the update
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub update_monitor: Option<Duration>,
    /// Share of the tasks that may fail during the update, from 0 to 1
    #[arg(long, value_name = "RATIO", value_parser = ratio)]
    pub update_max_failure_ratio: Option<f64>,
    /// Roll back an update that raises the share of answers with 5xx by more than this; 1 turns it off
    #[arg(long, value_name = "RATIO", value_parser = ratio)]
    pub max_error_ratio: Option<f64>,
    /// Maximum number of tasks rolled back simultaneously (0: all at once)
    #[arg(long, value_name = "N")]
    pub rollback_parallelism: Option<u32>,
    /// Delay between rollbacks
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub rollback_delay: Option<Duration>,
    /// Rollback order
    #[arg(long, value_enum)]
    pub rollback_order: Option<OrderArg>,
    /// Action on rollback failure: pause or continue
    #[arg(long, value_enum, hide_possible_values = true)]
    pub rollback_failure_action: Option<FailureArg>,
    /// Time after the start of a task in which its failure counts against the rollback
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub rollback_monitor: Option<Duration>,
    /// Share of the tasks that may fail during the rollback, from 0 to 1
    #[arg(long, value_name = "RATIO", value_parser = ratio)]
    pub rollback_max_failure_ratio: Option<f64>,
}

fn ratio(text: &str) -> Result<f64, &'static str> {
    let ratio = text.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
    ratio.ok_or("expected a number from 0 to 1, such as 0.2")
}

/// Whether to wait for the service to converge.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct WaitArgs {
    /// Exit immediately instead of waiting for the service to converge
    #[arg(short, long)]
    pub detach: bool,
    /// Suppress progress output
    #[arg(short, long)]
    pub quiet: bool,
}

/// What a rollback does with restrictions that the earlier release lacks.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct RestrictionArgs {
    /// Keep the present rules and restrictions of routes where the earlier ones allow more (the default)
    #[arg(long)]
    pub keep_restrictions: bool,
    /// The same as --open-access
    #[arg(short, long)]
    pub yes: bool,
}
