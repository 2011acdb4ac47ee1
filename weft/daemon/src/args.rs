//! Options of `weft daemon`. A missing one is read from the configuration file, then from the
//! daemon's defaults, so all are optional here.

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

use clap::{Args, Command, ValueEnum};
use ipnet::IpNet;
use weft_docker_types::values::{self, AddressPool};

/// Default configuration file. It may be missing; a file given with `--config` may not.
pub const DEFAULT_CONFIG: &str = "/etc/weft/weft.toml";

/// Adds the flags to the command `daemon`.
pub fn add_to(command: Command) -> Command {
    // clap would take the comment of a flattened struct for the description.
    let about = command.get_about().cloned().unwrap_or_default();
    DaemonArgs::augment_args(command).about(about)
}

#[derive(Debug, Clone, Default, Args)]
pub struct DaemonArgs {
    /// Configuration file [default: /etc/weft/weft.toml, if it exists]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// State directory, kept across reboots [default: /var/lib/weft]
    #[arg(long, value_name = "DIR")]
    pub state_dir: Option<PathBuf>,
    /// Directory for sockets and runtime state [default: /run/weft]
    #[arg(long, value_name = "DIR")]
    pub run_dir: Option<PathBuf>,
    /// Node name [default: the hostname]
    #[arg(long, value_name = "NAME")]
    pub node_name: Option<String>,
    /// Labels of the daemon, for weft info and constraints on engine.labels
    #[arg(long, value_name = "K=V")]
    pub label: Vec<String>,
    /// Listen address for other nodes and remote clients [default: port 2377 on all addresses]
    #[arg(long, value_name = "ADDR:PORT")]
    pub listen_addr: Option<SocketAddr>,
    /// Further TCP port for nodes that may connect to no other, such as 443 [default: none]
    #[arg(long, value_name = "PORT")]
    pub extra_port: Option<u16>,
    /// Serve Prometheus metrics at this address, under /metrics [default: disabled]
    #[arg(long, value_name = "ADDR:PORT")]
    pub metrics_addr: Option<SocketAddr>,
    /// Serve a read-only web page of the cluster at this address, on a manager [default: disabled]
    #[arg(long, value_name = "ADDR:PORT")]
    pub web_addr: Option<SocketAddr>,
    /// Log level: error, warn, info, debug, trace, or a filter such as weft_worker=debug [default: info]
    #[arg(long, value_name = "LEVEL")]
    pub log_level: Option<String>,
    /// Log format [default: text]
    #[arg(long, value_enum)]
    pub log_format: Option<LogFormat>,
    /// WireGuard implementation for encrypted overlay networks [default: kernel if available]
    #[arg(long, value_enum)]
    pub wireguard: Option<WireguardKind>,
    /// Use of the disk above which unused images are removed; 100: never [default: 85]
    #[arg(long, value_name = "PERCENT")]
    pub image_gc_threshold: Option<u8>,
    /// Accepted, but has no effect
    #[arg(long, hide = true)]
    pub compatibility: Option<String>,
    /// Registries to use without a trusted certificate, or without TLS
    #[arg(long, value_name = "HOST[:PORT]|CIDR")]
    pub insecure_registry: Vec<String>,
    /// Mirrors of Docker Hub
    #[arg(long, value_name = "URL")]
    pub registry_mirror: Vec<String>,
    #[command(flatten)]
    pub containers: ContainerDefaults,
    #[command(flatten)]
    pub network: NetworkDefaults,
    #[command(flatten)]
    pub docker: DockerApi,
}

#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Docker API")]
pub struct DockerApi {
    /// Serve Docker's Engine API on this socket [default: disabled]
    #[arg(long, value_name = "PATH")]
    pub docker_socket: Option<String>,
    /// Group that may use --docker-socket, which gives it the power of root
    #[arg(long, value_name = "NAME|GID")]
    pub docker_group: Option<String>,
    /// Serve the read-only part of Docker's Engine API on this socket [default: disabled]
    #[arg(long, value_name = "PATH")]
    pub docker_read_socket: Option<String>,
    /// Group that may use --docker-read-socket
    #[arg(long, value_name = "NAME|GID")]
    pub docker_read_group: Option<String>,
}

#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Container defaults")]
pub struct ContainerDefaults {
    /// Log driver for containers: json-file, local, journald or none
    #[arg(long, value_name = "DRIVER")]
    pub log_driver: Option<String>,
    /// Log driver options: max-size=10m, max-file=3, tag=TEXT
    #[arg(long, value_name = "K=V", value_parser = values::key_value)]
    pub log_opt: Vec<(String, String)>,
    /// Default resource limits of processes, such as nofile=1024:4096
    #[arg(long, value_name = "NAME=SOFT[:HARD]")]
    pub default_ulimit: Vec<String>,
    /// Directories with CDI files for --gpus and --device [default: /etc/cdi, /var/run/cdi]
    #[arg(long, value_name = "DIR")]
    pub cdi_spec_dir: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    Text,
    Json,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum WireguardKind {
    Kernel,
    Userspace,
}

/// Defaults for new networks and containers of this node.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Network defaults")]
pub struct NetworkDefaults {
    /// Use an existing bridge as the default network instead of weft0
    #[arg(short, long, value_name = "NAME")]
    pub bridge: Option<String>,
    /// IP address and prefix length of weft0
    #[arg(long, value_name = "CIDR", value_parser = values::cidr)]
    pub bip: Option<IpNet>,
    /// Allocate container IPs of weft0 from this range
    #[arg(long, value_name = "CIDR", value_parser = values::cidr)]
    pub fixed_cidr: Option<IpNet>,
    /// MTU of weft0
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(576..=65535))]
    pub mtu: Option<u32>,
    /// Enable communication between containers on weft0 [default: true]
    #[arg(long)]
    pub icc: Option<bool>,
    /// Default host IP for published ports
    #[arg(long, value_name = "ADDR")]
    pub ip: Option<IpAddr>,
    /// Enable IP forwarding in the kernel [default: true]
    #[arg(long)]
    pub ip_forward: Option<bool>,
    /// Forward packets between the host's own links too, if Weft enables IP forwarding
    #[arg(long)]
    pub ip_forward_no_drop: Option<bool>,
    /// Route the host's own packets for the subnets of overlay networks to their containers
    #[arg(long)]
    pub overlay_routes: Option<bool>,
    /// Add nftables rules on the host [default: true]
    #[arg(long)]
    pub nftables: Option<bool>,
    /// Default DNS servers for containers
    #[arg(long, value_name = "IP")]
    pub dns: Vec<IpAddr>,
    /// Default DNS search domains for containers
    #[arg(long, value_name = "DOMAIN")]
    pub dns_search: Vec<String>,
    /// Default DNS options for containers
    #[arg(long, visible_alias = "dns-option", value_name = "OPTION")]
    pub dns_opt: Vec<String>,
    /// Address pools for networks of this node
    #[arg(long, value_name = "base=CIDR,size=N", value_parser = values::address_pool)]
    pub default_address_pool: Vec<AddressPool>,
    /// Apply the host's own firewall rules to published ports
    #[arg(long)]
    pub publish_respects_host_firewall: Option<bool>,
    /// Open the ports of the cluster in firewalld while the node is a member [default: true]
    #[arg(long)]
    pub open_cluster_ports: Option<bool>,
    /// Accepted for compatibility; has no effect
    #[arg(long, hide = true)]
    pub fast_path: Option<bool>,
    /// Give containers all virtual addresses at their start, also on very large networks
    #[arg(long)]
    pub preload_vips: Option<bool>,
    /// Record the connections of containers on overlay networks [default: true]
    #[arg(long)]
    pub flows: Option<bool>,
}
