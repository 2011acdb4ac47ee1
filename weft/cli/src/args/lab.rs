//! `weft lab ...`

use std::{ffi::OsString, net::Ipv4Addr, path::PathBuf};

use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub struct LabArgs {
    /// Lab file [default: lab.yml]
    #[arg(short, long, global = true, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Name of the lab [default: `name` in the file, or lab]
    #[arg(long, global = true, env = "WEFT_LAB", value_name = "NAME")]
    pub name: Option<String>,
    #[command(subcommand)]
    pub command: LabCommand,
}

#[derive(Debug, Subcommand)]
pub enum LabCommand {
    /// Create a lab, and wait until its nodes and stacks are ready
    Up {
        /// Do not save a context for the lab
        #[arg(long)]
        no_context: bool,
    },
    /// Remove a lab with all its processes and files
    Down,
    /// Create a lab, run a command on this machine, and remove the lab
    Run {
        /// Command, which gets WEFT_HOST and WEFT_LAB
        #[arg(required = true, trailing_var_arg = true)]
        command: Vec<OsString>,
    },
    /// List the nodes of a lab, or of all labs
    #[command(visible_alias = "list")]
    Ls {
        /// Only display the names of the nodes
        #[arg(short, long)]
        quiet: bool,
        /// Format output as json, "table TEMPLATE" or with a Go template
        #[arg(long, value_name = "FORMAT")]
        format: Option<String>,
    },
    /// Run a command on a node
    Exec {
        node: String,
        /// Command and its arguments
        #[arg(required = true, trailing_var_arg = true)]
        command: Vec<OsString>,
    },
    /// Drop all packets from and to sites or nodes, or those between two nodes
    Cut {
        /// Drop only the packets between the two given nodes
        #[arg(long)]
        between: bool,
        /// With --between, drop only those from the first node to the second
        #[arg(long, requires = "between")]
        one_way: bool,
        /// With --between, drop only UDP
        #[arg(long, requires = "between")]
        udp: bool,
        #[arg(required = true, value_name = "SITE|NODE")]
        names: Vec<String>,
    },
    /// Connect sites or nodes again
    Heal {
        /// Sites and nodes that were cut off [default: all]
        #[arg(value_name = "SITE|NODE")]
        names: Vec<String>,
    },
    /// Make the routers of sites forget their connections and NAT mappings
    Forget {
        #[arg(required = true, value_name = "SITE")]
        sites: Vec<String>,
    },
    /// Give a node another IPv4 address, as a new DHCP lease does
    Readdress {
        node: String,
        /// Address in the subnet of the node's site [default: the first free one]
        address: Option<Ipv4Addr>,
    },
    /// Shut nodes down
    Stop {
        /// Cut the power instead: processes get no signal, and peers no packet
        #[arg(long)]
        power: bool,
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Start stopped nodes, as after a reboot
    Start {
        /// Run this version of Weft from now on
        #[arg(long, value_name = "FILE")]
        program: Option<PathBuf>,
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
}
