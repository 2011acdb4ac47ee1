//! `weft network ...`

use std::net::IpAddr;

use clap::{Args, Subcommand, ValueEnum};
use ipnet::IpNet;
use weft_docker_types::values;

use super::{ListArgs, attachment, plugin::PluginCommand};

#[derive(Debug, Subcommand)]
pub enum NetworkCommand {
    /// Create a network
    Create(Box<NetworkCreateArgs>),
    /// List networks
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Display detailed information on one or more networks
    Inspect(NetworkInspectArgs),
    /// Remove one or more networks
    #[command(visible_alias = "remove")]
    Rm(NetworkRmArgs),
    /// Remove all unused networks
    Prune(NetworkPruneArgs),
    /// Connect a container to a network
    Connect(NetworkConnectArgs),
    /// Disconnect a container from a network
    Disconnect(NetworkDisconnectArgs),
    /// Give this host an address and the names of an overlay network
    Expose(attachment::ExposeArgs),
    /// Disconnect this host from exposed networks
    Unexpose(attachment::UnexposeArgs),
    /// Connect containers of other runtimes to Weft's networks
    #[command(subcommand)]
    Plugin(PluginCommand),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ScopeArg {
    Local,
    #[value(alias = "swarm")]
    Cluster,
}

#[derive(Debug, Args)]
pub struct NetworkCreateArgs {
    /// Network driver: bridge (this node only), overlay (all nodes), macvlan, ipvlan, ovs, or a Docker network plugin
    #[arg(short, long, default_value = "bridge")]
    pub driver: String,
    /// Subnet in CIDR format, at most one IPv4 and one IPv6
    #[arg(long, value_name = "CIDR", value_parser = values::subnet, value_delimiter = ',')]
    pub subnet: Vec<IpNet>,
    /// IPv4 or IPv6 gateway of a subnet
    #[arg(long, value_name = "IP", value_parser = values::address, value_delimiter = ',')]
    pub gateway: Vec<IpAddr>,
    /// Allocate container IPs from this range
    #[arg(long, value_name = "CIDR", value_parser = values::subnet, value_delimiter = ',')]
    pub ip_range: Vec<IpNet>,
    /// Reserve an IP address, such as that of a router
    #[arg(long, value_name = "NAME=IP", value_parser = values::aux_address)]
    pub aux_address: Vec<(String, IpAddr)>,
    /// Plugin that assigns the subnets and addresses
    #[arg(long, value_name = "DRIVER")]
    pub ipam_driver: Option<String>,
    /// Set an option of that plugin
    #[arg(long, value_name = "K=V", value_parser = values::option)]
    pub ipam_opt: Vec<(String, String)>,
    /// Assign an IPv6 subnet as well
    #[arg(long)]
    pub ipv6: bool,
    /// Disable external access
    #[arg(long)]
    pub internal: bool,
    /// Allow standalone containers to join
    #[arg(long)]
    pub attachable: bool,
    /// Create the network that carries the published ports of services
    #[arg(long)]
    pub ingress: bool,
    /// Set metadata on the network
    #[arg(long, value_name = "K=V", value_parser = values::label)]
    pub label: Vec<(String, String)>,
    /// Set a driver option, such as com.docker.network.driver.mtu=1400 or encrypted
    #[arg(short, long, value_name = "K=V", value_parser = values::option)]
    pub opt: Vec<(String, String)>,
    /// Network scope [default: cluster for overlay and global plugins, otherwise local]
    #[arg(long, value_enum)]
    pub scope: Option<ScopeArg>,
    pub name: String,
}

#[derive(Debug, Args)]
pub struct NetworkInspectArgs {
    #[arg(required = true, value_name = "NETWORK")]
    pub networks: Vec<String>,
    /// Format output as json or with a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Include services and their tasks
    #[arg(short, long)]
    pub verbose: bool,
}

#[derive(Debug, Args)]
pub struct NetworkRmArgs {
    /// Do not fail if a network does not exist
    #[arg(short, long)]
    pub force: bool,
    #[arg(required = true, value_name = "NETWORK")]
    pub networks: Vec<String>,
}

#[derive(Debug, Args)]
pub struct NetworkPruneArgs {
    #[command(flatten)]
    pub only: super::PruneFilterArgs,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    pub force: bool,
}

#[derive(Debug, Args)]
pub struct NetworkConnectArgs {
    /// IPv4 address [default: automatic]
    #[arg(long, value_name = "IP", value_parser = values::address4)]
    pub ip: Option<IpAddr>,
    /// IPv6 address [default: automatic]
    #[arg(long, value_name = "IP", value_parser = values::address6)]
    pub ip6: Option<IpAddr>,
    /// MAC address [default: derived from the IP address]
    #[arg(long, value_name = "MAC", value_parser = values::run::mac)]
    pub mac_address: Option<String>,
    /// Add a network-scoped alias for the container
    #[arg(long = "alias", value_name = "NAME")]
    pub aliases: Vec<String>,
    /// Add a link to another container
    #[arg(long, value_name = "NAME[:ALIAS]", value_parser = values::run::link)]
    pub link: Vec<String>,
    pub network: String,
    pub container: String,
}

#[derive(Debug, Args)]
pub struct NetworkDisconnectArgs {
    /// Force the container to disconnect
    #[arg(short, long)]
    pub force: bool,
    pub network: String,
    pub container: String,
}
