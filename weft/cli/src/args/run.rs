//! `weft run` and `weft create`, with Docker's flags, and other commands for local containers.

use std::{net::IpAddr, path::PathBuf, time::Duration};

use clap::Args;
use weft_docker_types::{
    detach_keys::Keys,
    values::{self, mount, run as parts},
};
use weft_proto::v1;

use super::image::PullPolicy;
use crate::options::{log::LogDriverFlags, resources::ResourceFlags, sharing::SharingFlags};

#[derive(Debug, Args)]
pub struct RunArgs {
    /// Run container in background and print container ID
    #[arg(short, long)]
    pub detach: bool,
    /// Proxy all received signals to the process
    #[arg(long, action = clap::ArgAction::Set, default_value = "true")]
    pub sig_proxy: bool,
    /// Override the key sequence for detaching a container
    #[arg(long, value_name = "KEYS", default_value = "ctrl-p,ctrl-q")]
    pub detach_keys: Keys,
    #[command(flatten)]
    pub spec: SpecArgs,
}

#[derive(Debug, Args)]
pub struct CreateArgs {
    #[command(flatten)]
    pub spec: SpecArgs,
}

/// Options shared by `run` and `create`.
#[derive(Debug, Args)]
#[command(allow_negative_numbers = true)]
pub struct SpecArgs {
    /// Assign a name to the container [default: random]
    #[arg(long)]
    pub name: Option<String>,
    /// Keep STDIN open even if not attached
    #[arg(short, long)]
    pub interactive: bool,
    /// Allocate a pseudo-TTY
    #[arg(short, long)]
    pub tty: bool,
    /// Automatically remove the container when it exits
    #[arg(long)]
    pub rm: bool,
    /// Write the container ID to the file
    #[arg(long, value_name = "FILE")]
    pub cidfile: Option<PathBuf>,
    /// Restart policy: no, always, unless-stopped, on-failure[:max-retries]
    #[arg(long, default_value = "no", value_name = "POLICY", value_parser = parts::restart)]
    pub restart: String,
    /// Pull the image before running: missing, always or never
    #[arg(long, value_enum, default_value = "missing", hide_possible_values = true)]
    pub pull: PullPolicy,
    /// Platform of the image, such as linux/arm64 [default: that of the node]
    #[arg(long, value_parser = values::platform)]
    pub platform: Option<String>,
    /// Suppress the pull output
    #[arg(short, long)]
    pub quiet: bool,

    #[command(flatten)]
    pub network: NetworkFlags,
    #[command(flatten)]
    pub process: ProcessFlags,
    #[command(flatten)]
    pub log: LogDriverFlags,
    #[command(flatten)]
    pub resources: ResourceFlags,
    #[command(flatten)]
    pub sharing: SharingFlags,
    #[command(flatten)]
    pub files: FileFlags,
    #[command(flatten)]
    pub security: SecurityFlags,
    #[command(flatten)]
    pub health: HealthFlags,

    /// Image, then the command and its arguments
    // A single list, so that flags after the image belong to the command.
    /// Image, then the command and its arguments
    #[arg(required = true, trailing_var_arg = true, value_names = ["IMAGE", "COMMAND"])]
    pub image_and_args: Vec<String>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Network")]
pub struct NetworkFlags {
    /// Connect the container to a network: NAME, host, none, container:NAME or name=NAME,alias=ALIAS,ip=IP
    #[arg(long, visible_alias = "net", value_name = "NETWORK",
          value_parser = parts::container_network)]
    pub network: Vec<parts::NetworkArg>,
    /// Add a network-scoped alias for the container (first network)
    #[arg(long, visible_alias = "net-alias", value_name = "NAME")]
    pub network_alias: Vec<String>,
    /// IPv4 address on the first network [default: automatic]
    #[arg(long, value_name = "IP", value_parser = values::address4)]
    pub ip: Option<IpAddr>,
    /// IPv6 address on the first network [default: automatic]
    #[arg(long, value_name = "IP", value_parser = values::address6)]
    pub ip6: Option<IpAddr>,
    /// MAC address on the first network [default: derived from the IP address]
    #[arg(long, value_name = "MAC", value_parser = parts::mac)]
    pub mac_address: Option<String>,
    /// Add a link to another container
    #[arg(long, value_name = "NAME[:ALIAS]", value_parser = parts::link)]
    pub link: Vec<String>,
    /// Publish a container's port to the host: [IP:][HOSTPORT:]PORT[/PROTOCOL]
    #[arg(short, long, value_name = "PORT", value_parser = parts::publish,
          allow_hyphen_values = true)]
    pub publish: Vec<v1::PortSpec>,
    /// Publish all exposed ports to random ports
    #[arg(short = 'P', long)]
    pub publish_all: bool,
    /// Expose a port or a range of ports: PORT[/PROTOCOL]
    #[arg(long, value_name = "PORT", value_parser = parts::expose, allow_hyphen_values = true)]
    pub expose: Vec<String>,
    /// Container hostname
    #[arg(short = 'h', long)]
    pub hostname: Option<String>,
    /// Add a custom host-to-IP mapping; the special IP host-gateway is the host
    #[arg(long, value_name = "NAME:IP", value_parser = parts::add_host)]
    pub add_host: Vec<String>,
    /// Set custom DNS servers
    #[arg(long, value_name = "IP", value_parser = values::address)]
    pub dns: Vec<IpAddr>,
    /// Set custom DNS search domains
    #[arg(long, value_name = "DOMAIN")]
    pub dns_search: Vec<String>,
    /// Set DNS options
    #[arg(long, visible_alias = "dns-opt", value_name = "OPTION")]
    pub dns_option: Vec<String>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Process")]
pub struct ProcessFlags {
    /// Set environment variables; K alone copies the local value
    #[arg(short, long, value_name = "K[=V]", value_parser = values::env)]
    pub env: Vec<String>,
    /// Read environment variables from a file, one K=V or K per line; quotes, inline comments and trailing spaces are kept
    #[arg(long, value_name = "FILE")]
    pub env_file: Vec<PathBuf>,
    /// Set metadata on the container
    #[arg(short, long, value_name = "K=V", value_parser = values::label)]
    pub label: Vec<(String, String)>,
    /// Read labels from a file, one per line
    #[arg(long, value_name = "FILE")]
    pub label_file: Vec<PathBuf>,
    /// Working directory inside the container
    #[arg(short, long, value_name = "DIR")]
    pub workdir: Option<String>,
    /// Username or UID: NAME|UID[:GROUP|GID]
    #[arg(short, long)]
    pub user: Option<String>,
    /// Add additional groups to join, by name or GID
    #[arg(long, value_name = "GROUP")]
    pub group_add: Vec<String>,
    /// Program to run instead of the image's entrypoint, with the command as its arguments
    #[arg(long, value_name = "PROGRAM")]
    pub entrypoint: Option<String>,
    /// Run an init inside the container that forwards signals and reaps processes
    #[arg(long)]
    pub init: bool,
    /// Signal to stop the container, by name or number [default: TERM]
    #[arg(long, value_name = "SIGNAL", value_parser = values::signal)]
    pub stop_signal: Option<u32>,
    /// Timeout (in seconds) to stop a container [default: 10]
    #[arg(long, value_name = "SECONDS", value_parser = values::seconds)]
    pub stop_timeout: Option<u32>,
    /// Set a resource limit of the processes, such as nofile=1024:4096 (-1: unlimited)
    #[arg(long, value_name = "NAME=SOFT[:HARD]", value_parser = values::ulimit)]
    pub ulimit: Vec<v1::Ulimit>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Files")]
pub struct FileFlags {
    /// Mount a volume or a host path: SOURCE:TARGET[:ro]; without a source, an anonymous volume
    #[arg(short, long, value_name = "[SOURCE:]TARGET", value_parser = mount::volume)]
    pub volume: Vec<v1::Mount>,
    /// Plugin for the volumes of --volume
    #[arg(long, value_name = "DRIVER", value_parser = mount::plugin)]
    pub volume_driver: Option<String>,
    /// Mount the volumes and host paths of another container
    #[arg(long, value_name = "CONTAINER[:ro]")]
    pub volumes_from: Vec<String>,
    /// Attach a filesystem mount: type=volume,source=NAME,target=PATH,
    /// type=bind,source=PATH,target=PATH[,readonly] or type=tmpfs,target=PATH[,tmpfs-size=64m]
    #[arg(long, value_name = "MOUNT", value_parser = values::mount)]
    pub mount: Vec<v1::Mount>,
    /// Mount a tmpfs directory: TARGET[:size=64m,mode=1777]
    #[arg(long, value_name = "TARGET", value_parser = mount::tmpfs)]
    pub tmpfs: Vec<v1::Mount>,
    #[command(flatten)]
    pub secrets: super::secret::SecretFlags,
    /// Size of /dev/shm, such as 1g [default: 64m]
    #[arg(long, value_name = "BYTES", value_parser = values::bytes)]
    pub shm_size: Option<u64>,
    /// Add a host device to the container: HOST[:CONTAINER[:rwm]], or a CDI name
    #[arg(long, value_name = "DEVICE", value_parser = mount::device)]
    pub device: Vec<String>,
    /// Mount the container's root filesystem read-only
    #[arg(long)]
    pub read_only: bool,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Security")]
pub struct SecurityFlags {
    /// Add a Linux capability, or ALL
    #[arg(long, value_name = "CAP")]
    pub cap_add: Vec<String>,
    /// Drop a Linux capability, or ALL
    #[arg(long, value_name = "CAP")]
    pub cap_drop: Vec<String>,
    /// Give extended privileges to this container
    #[arg(long)]
    pub privileged: bool,
    /// Security options: no-new-privileges (disable setuid programs), seccomp=FILE, seccomp=unconfined (allow all system calls), apparmor=PROFILE, apparmor=unconfined or systempaths=unconfined
    #[arg(long, value_name = "OPTION", value_parser = parts::security_opt)]
    pub security_opt: Vec<parts::SecurityOpt>,
    /// Set a namespaced kernel parameter
    #[arg(long, value_name = "K=V", value_parser = values::key_value)]
    pub sysctl: Vec<(String, String)>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = "Health")]
pub struct HealthFlags {
    /// Shell command to run to check health
    #[arg(long, value_name = "COMMAND")]
    pub health_cmd: Option<String>,
    /// Time between running the check [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub health_interval: Option<Duration>,
    /// Maximum time to allow one check to run [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub health_timeout: Option<Duration>,
    /// Consecutive failures needed to report unhealthy [default: 3]
    #[arg(long, value_name = "N")]
    pub health_retries: Option<u32>,
    /// Start period in which failures are not counted [default: 0s]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub health_start_period: Option<Duration>,
    /// Time between running the check during the start period [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub health_start_interval: Option<Duration>,
    /// Disable the health check
    #[arg(long, conflicts_with = "health_cmd")]
    pub no_healthcheck: bool,
}

#[derive(Debug, Args)]
pub struct StartArgs {
    /// Attach STDOUT/STDERR and forward signals
    #[arg(short, long)]
    pub attach: bool,
    /// Attach container's STDIN
    #[arg(short, long)]
    pub interactive: bool,
    /// Override the key sequence for detaching a container
    #[arg(long, value_name = "KEYS", default_value = "ctrl-p,ctrl-q")]
    pub detach_keys: Keys,
    #[arg(required = true, value_name = "CONTAINER")]
    pub containers: Vec<String>,
}

#[derive(Debug, Args)]
pub struct RmArgs {
    /// Force the removal of a running container (uses SIGKILL)
    #[arg(short, long)]
    pub force: bool,
    /// Remove anonymous volumes associated with the container
    #[arg(short, long)]
    pub volumes: bool,
    #[arg(required = true, value_name = "CONTAINER")]
    pub containers: Vec<String>,
}

#[derive(Debug, Args)]
pub struct WaitArgs {
    #[arg(required = true, value_name = "CONTAINER")]
    pub containers: Vec<String>,
}

#[derive(Debug, Args)]
pub struct PortArgs {
    pub container: String,
    /// Container port to show: PORT[/PROTOCOL]
    pub port: Option<String>,
}

#[derive(Debug, Args)]
pub struct P2pArgs {
    #[arg(value_name = "CONTAINER")]
    pub first: String,
    #[arg(value_name = "CONTAINER")]
    pub second: String,
    /// Subnet of the link [default: a free /30]
    #[arg(long, value_name = "CIDR", value_parser = values::cidr)]
    pub subnet: Option<ipnet::IpNet>,
}
