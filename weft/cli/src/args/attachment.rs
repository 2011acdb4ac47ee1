//! `attach`: to a container's standard streams, or of a namespace or virtual machine to a network.

use std::{net::IpAddr, path::PathBuf};

use clap::{ArgGroup, Args, Subcommand, builder::NonEmptyStringValueParser};
use weft_docker_types::values;

use super::{ListArgs, container::AttachFlags};

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(group(ArgGroup::new("member").args(["netns", "tap", "bridge"]).requires("network")))]
pub struct AttachArgs {
    #[command(subcommand)]
    pub command: Option<AttachCommand>,
    /// Running container on this node
    #[arg(required_unless_present = "member", conflicts_with_all = ["member", "network", "name",
          "aliases", "service", "ip", "ip6", "ifname"])]
    pub container: Option<String>,
    #[command(flatten)]
    pub flags: AttachFlags,
    #[command(flatten)]
    pub namespace: NamespaceFlags,
}

#[derive(Debug, Subcommand)]
pub enum AttachCommand {
    /// List attached namespaces, virtual machines and exposed networks
    Ls(ListArgs),
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Network namespace or virtual machine")]
pub struct NamespaceFlags {
    /// Network namespace to attach, such as /run/netns/NAME or /proc/PID/ns/net. Its DNS server is 127.0.0.11;
    /// resolv.conf is not changed
    #[arg(long, value_name = "PATH")]
    pub netns: Option<PathBuf>,
    /// Create a TAP device for a virtual machine, which is configured by DHCP
    #[arg(long, value_name = "DEVICE", value_parser = NonEmptyStringValueParser::new())]
    pub tap: Option<String>,
    /// Create a bridge for one virtual machine whose hypervisor creates the TAP device
    #[arg(long, value_name = "DEVICE", value_parser = NonEmptyStringValueParser::new())]
    pub bridge: Option<String>,
    /// Attachable network to connect to
    #[arg(long, value_name = "NET", visible_alias = "net", requires = "member")]
    pub network: Option<String>,
    /// Interface name in the namespace [default: eth0, then eth1, ...]
    #[arg(long, value_name = "NAME", conflicts_with_all = ["tap", "bridge"])]
    pub ifname: Option<String>,
    #[command(flatten)]
    pub member: MemberFlags,
}

// Names and addresses of a new member of a network.
#[derive(Debug, Args)]
pub struct MemberFlags {
    /// DNS name on the network [default: the name of the device or node, or the short ID]
    #[arg(long)]
    pub name: Option<String>,
    /// Add a network-scoped alias
    #[arg(long = "alias", value_name = "NAME")]
    pub aliases: Vec<String>,
    /// Add the member to the endpoints of this service (managers only)
    #[arg(long)]
    pub service: Option<String>,
    /// IPv4 address [default: automatic]
    #[arg(long, value_name = "ADDRESS", value_parser = values::address)]
    pub ip: Option<IpAddr>,
    /// IPv6 address [default: automatic]
    #[arg(long, value_name = "ADDRESS", value_parser = values::address)]
    pub ip6: Option<IpAddr>,
}

#[derive(Debug, Args)]
pub struct DetachArgs {
    /// Name or ID of the attachment
    #[arg(required = true, value_name = "ATTACHMENT")]
    pub attachments: Vec<String>,
}

#[derive(Debug, Args)]
pub struct ExposeArgs {
    /// Attachable overlay network
    pub network: String,
    #[command(flatten)]
    pub member: MemberFlags,
}

#[derive(Debug, Args)]
pub struct UnexposeArgs {
    /// Name or ID of an exposed network
    #[arg(required = true, value_name = "NETWORK")]
    pub networks: Vec<String>,
}
