//! `weft fault ...`

use std::{ffi::OsString, ops::RangeInclusive, time::Duration};

use clap::{ArgGroup, Args, Subcommand};
use weft_docker_types::values;
use weft_model::fault::{Loss, Rate};

use super::{FormatArgs, ListArgs};

#[derive(Debug, Subcommand)]
pub enum FaultCommand {
    /// Add a fault, which ends by itself
    #[command(visible_alias = "create")]
    Add(FaultAddArgs),
    /// Keep a fault in force while a command runs, and exit as the command does
    Run(FaultRunArgs),
    /// List faults
    #[command(visible_alias = "list")]
    Ls {
        /// List the faults and counters of this node, without asking a manager
        #[arg(long)]
        local: bool,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Display detailed information on one or more faults
    Inspect {
        #[command(flatten)]
        format: FormatArgs,
        #[arg(required = true, value_name = "FAULT")]
        faults: Vec<String>,
    },
    /// End one or more faults
    #[command(visible_alias = "remove")]
    Rm(FaultRmArgs),
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("effect").required(true).multiple(true)
    .args(["partition", "reject", "delay", "loss", "rate"]))]
pub struct FaultArgs {
    /// Senders: services (web), tasks (web.1) or nodes (node=n1,n2)
    #[arg(long, required = true, value_name = "SOURCE")]
    pub from: Vec<String>,
    /// Receivers, in the same form
    #[arg(long, required = true, value_name = "TARGET")]
    pub to: Vec<String>,
    /// Drop all packets, in both directions
    #[arg(long, conflicts_with_all = ["delay", "jitter", "loss", "rate"])]
    pub partition: bool,
    /// Like --partition, but refuse and reset connections
    #[arg(long, conflicts_with_all = ["delay", "jitter", "loss", "rate"])]
    pub reject: bool,
    /// Delay of each packet, such as 50ms
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub delay: Option<Duration>,
    /// Vary the delay by up to this much, without reordering packets
    #[arg(long, value_name = "DURATION", requires = "delay", value_parser = values::duration)]
    pub jitter: Option<Duration>,
    /// Share of packets to drop, such as 1%
    #[arg(long, value_name = "PERCENT")]
    pub loss: Option<Loss>,
    /// Limit for each receiver, such as 10mbit
    #[arg(long)]
    pub rate: Option<Rate>,
    /// Affect only packets from the senders to the receivers [default, except for a partition]
    #[arg(long, conflicts_with = "both")]
    pub one_way: bool,
    /// Affect the packets in both directions
    #[arg(long)]
    pub both: bool,
    /// Affect only packets from or to this port or range, such as 5432 or 53/udp [default: all]
    #[arg(long, value_delimiter = ',', value_parser = values::run::ports)]
    pub port: Vec<(RangeInclusive<u32>, String)>,
    /// Add the fault even if no majority of the managers can reach each other
    #[arg(long)]
    pub force: bool,
}

#[derive(Debug, Args)]
pub struct FaultAddArgs {
    #[command(flatten)]
    pub fault: FaultArgs,
    /// Time after which the fault ends, at most 24h [default: 5m]
    #[arg(long = "for", value_name = "DURATION", value_parser = values::duration)]
    pub duration: Option<Duration>,
    /// Only display the ID
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
pub struct FaultRunArgs {
    #[command(flatten)]
    pub fault: FaultArgs,
    /// End the fault after this time, even if the command still runs
    #[arg(long = "for", value_name = "DURATION", value_parser = values::duration)]
    pub duration: Option<Duration>,
    /// Command to run on this host, with the fault's ID in WEFT_FAULT
    #[arg(required = true, trailing_var_arg = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
}

#[derive(Debug, Args)]
pub struct FaultRmArgs {
    /// End all faults
    #[arg(short, long, conflicts_with = "faults")]
    pub all: bool,
    /// End them on this node alone, without asking a manager; all unless some are named
    #[arg(long)]
    pub local: bool,
    #[arg(required_unless_present_any = ["all", "local"], value_name = "FAULT")]
    pub faults: Vec<String>,
}
