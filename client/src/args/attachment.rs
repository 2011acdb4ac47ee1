//! `attach`: to a container's standard streams, or of an external network namespace to a network.

use std::{net::IpAddr, path::PathBuf};

use clap::Args;

use super::{container::AttachFlags, values};

#[derive(Debug, Args)]
pub struct AttachArgs {
    /// Running container on this node
    #[arg(required_unless_present = "netns", conflicts_with_all = ["netns", "network", "name",
          "aliases", "service", "ip", "ip6", "ifname"])]
    pub container: Option<String>,
    #[command(flatten)]
    pub flags: AttachFlags,
    #[command(flatten)]
    pub namespace: NamespaceFlags,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "External network namespace")]
pub struct NamespaceFlags {
    /// Network namespace to attach, such as /run/netns/NAME or /proc/PID/ns/net. Its DNS server is 127.0.0.11;
    /// resolv.conf is not changed
    #[arg(long, value_name = "PATH", requires = "network")]
    pub netns: Option<PathBuf>,
    /// Attachable network to connect the namespace to
    #[arg(long, value_name = "NET", visible_alias = "net", requires = "netns")]
    pub network: Option<String>,
    /// DNS name on the network [default: the short ID]
    #[arg(long)]
    pub name: Option<String>,
    /// Add a network-scoped alias
    #[arg(long = "alias", value_name = "NAME")]
    pub aliases: Vec<String>,
    /// Add the namespace to the endpoints of this service (managers only)
    #[arg(long)]
    pub service: Option<String>,
    /// IPv4 address [default: automatic]
    #[arg(long, value_name = "ADDRESS", value_parser = values::address)]
    pub ip: Option<IpAddr>,
    /// IPv6 address [default: automatic]
    #[arg(long, value_name = "ADDRESS", value_parser = values::address)]
    pub ip6: Option<IpAddr>,
    /// Interface name in the namespace
    #[arg(long, value_name = "NAME", default_value = "eth0")]
    pub ifname: String,
}

#[derive(Debug, Args)]
pub struct DetachArgs {
    /// Name or ID of the attachment
    #[arg(required = true, value_name = "ATTACHMENT")]
    pub attachments: Vec<String>,
}
