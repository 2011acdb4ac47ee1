//! `weft cluster ...`

use std::{path::PathBuf, time::Duration};

use clap::{ArgGroup, Args, Subcommand, ValueEnum};

use weft_docker_types::values;
use weft_model::tunnel::WIREGUARD_PORT;

use super::FormatArgs;

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Reboot the servers in turn, through ssh
    Reboot(super::servers::RebootArgs),
    /// Install Weft on hosts through ssh, and make a cluster of them
    Up(super::servers::UpArgs),
    /// Upgrade Weft on the nodes through ssh, one at a time
    Upgrade(super::servers::UpgradeArgs),
    /// Initialize a cluster
    Init(InitArgs),
    /// Join a cluster
    Join(JoinArgs),
    /// Manage join tokens
    JoinToken(JoinTokenArgs),
    /// Manage client certificates for remote access
    ClientCert(ClientCertArgs),
    /// Leave the cluster
    Leave(LeaveArgs),
    /// Display detailed information on the cluster
    Inspect(FormatArgs),
    /// Update the cluster
    Update(UpdateArgs),
    /// Tell this node where its managers are now
    Reconnect {
        /// Names or addresses of managers
        #[arg(value_name = "HOST:PORT", required = true)]
        managers: Vec<String>,
    },
    /// Unlock this manager
    Unlock,
    /// Manage the unlock key
    UnlockKey(UnlockKeyArgs),
    /// Display and rotate the root CA
    Ca(CaArgs),
    /// List everything that gives access to the cluster
    Credentials(super::ListArgs),
    /// Back up the cluster state to a file
    Backup(BackupArgs),
    /// Show the key that a restore needs
    BackupKey(BackupKeyArgs),
    /// Restore a cluster from a backup
    Restore(RestoreArgs),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum AvailabilityArg {
    Active,
    Pause,
    Drain,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RoleArg {
    Worker,
    Manager,
}

/// Addresses of a node that joins a cluster.
#[derive(Debug, Args)]
pub struct AddressArgs {
    /// Address advertised to the other nodes [default: detected]
    #[arg(long, value_name = "IP|IFACE[:PORT]", default_value = "", hide_default_value = true)]
    pub advertise_addr: String,
    /// Address that NAT translates to that of this host [default: detected when needed]
    #[arg(long, value_name = "IP|NAME[:PORT]", default_value = "", hide_default_value = true)]
    pub public_addr: String,
    /// Listen address while the node is in this cluster [default: that of weft daemon]
    #[arg(long, value_name = "IP|IFACE[:PORT]", default_value = "", hide_default_value = true)]
    pub listen_addr: String,
    /// Address for overlay network traffic [default: the advertised address]
    #[arg(long, value_name = "IP|IFACE", default_value = "", hide_default_value = true)]
    pub data_path_addr: String,
}

#[derive(Debug, Args)]
pub struct InitArgs {
    #[command(flatten)]
    pub addresses: AddressArgs,
    /// UDP port for overlay network traffic (VXLAN)
    #[arg(long, default_value_t = 4789, value_parser = clap::value_parser!(u16).range(1024..=49151))]
    pub data_path_port: u16,
    /// Default address pool for overlay networks
    #[arg(long, value_name = "CIDR", value_parser = values::subnet, value_delimiter = ',')]
    pub default_addr_pool: Vec<ipnet::IpNet>,
    /// Prefix length of the subnets allocated from the default pools [default: 24]
    #[arg(long, value_name = "BITS", value_parser = clap::value_parser!(u8).range(1..=128))]
    pub default_addr_pool_mask_length: Option<u8>,
    /// Validity period for node certificates [default: 24h]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub cert_expiry: Option<Duration>,
    /// Task history retention limit per slot [default: 5]
    #[arg(long, value_name = "N")]
    pub task_history_limit: Option<u32>,
    /// Availability of the node
    #[arg(long, value_enum, default_value = "active")]
    pub availability: AvailabilityArg,
    /// Encrypt overlay networks by default
    #[arg(long)]
    pub encrypt_overlays: bool,
    /// First UDP port for WireGuard (encrypted networks)
    #[arg(long, value_name = "PORT", default_value_t = WIREGUARD_PORT,
          value_parser = clap::value_parser!(u16).range(1024..=65503))]
    pub wireguard_port: u16,
    /// Rotation period for WireGuard keys, 0 to disable [default: 24h]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub key_rotation: Option<Duration>,
    /// Enable manager autolocking (requires an unlock key to start a stopped manager)
    #[arg(long)]
    pub autolock: bool,
    /// Allow weft fault add, for test clusters
    #[arg(long)]
    pub allow_faults: bool,
    /// Force a new cluster from the current state, with this node as the only manager
    #[arg(long)]
    pub force_new_cluster: bool,
}

#[derive(Debug, Args)]
#[command(
    after_help = "A rotation completes when every node has a new certificate; it continues if this command is \
                  interrupted. Remove a node that is gone with weft node rm NODE. Open connections are kept. The join \
                  tokens change with the root certificate."
)]
pub struct CaArgs {
    /// Rotate the root CA and all node certificates
    #[arg(long)]
    pub rotate: bool,
    /// PEM-formatted root CA certificate to use for the new cluster CA [default: generated]
    #[arg(long, value_name = "FILE", requires = "rotate", requires = "ca_key")]
    pub ca_cert: Option<PathBuf>,
    /// PEM-formatted root CA key to use for the new cluster CA
    #[arg(long, value_name = "FILE", requires = "rotate", requires = "ca_cert")]
    pub ca_key: Option<PathBuf>,
    /// Validity period for node certificates [default: unchanged]
    #[arg(long, value_name = "DURATION", requires = "rotate", value_parser = values::duration)]
    pub cert_expiry: Option<Duration>,
    /// Accept old client certificates until all clients have new ones
    #[arg(long, requires = "rotate")]
    pub keep_clients: bool,
    /// Exit immediately instead of waiting for the rotation to complete
    #[arg(short, long)]
    pub detach: bool,
    /// Suppress progress output
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
pub struct BackupArgs {
    /// File to write, or - for stdout
    pub file: PathBuf,
}

impl BackupArgs {
    /// Returns whether the backup goes to a device or a pipe, instead of replacing a regular file.
    pub fn is_stream(&self) -> bool {
        self.file.as_os_str() == "-" || self.file.metadata().is_ok_and(|found| !found.is_file())
    }
}

#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// File to read, or - for stdin
    pub file: PathBuf,
    #[command(flatten)]
    pub addresses: AddressArgs,
}

#[derive(Debug, Args)]
pub struct JoinArgs {
    /// Join token; it determines the role of the node
    #[arg(long)]
    pub token: String,
    #[command(flatten)]
    pub addresses: AddressArgs,
    /// Availability of the node
    #[arg(long, value_enum, default_value = "active")]
    pub availability: AvailabilityArg,
    /// Address of any manager
    #[arg(value_name = "HOST:PORT", value_parser = values::host_port)]
    pub remote: String,
}

#[derive(Debug, Args)]
pub struct JoinTokenArgs {
    /// Role of the nodes that join with the token
    #[arg(value_enum)]
    pub role: RoleArg,
    /// Only display the token
    #[arg(short, long)]
    pub quiet: bool,
    /// Rotate the join token; the old one becomes invalid
    #[arg(long, conflicts_with_all = ["ttl", "uses"])]
    pub rotate: bool,
    /// Create an additional token that expires after this time
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub ttl: Option<Duration>,
    /// Create an additional token for at most this many nodes
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub uses: Option<u32>,
    /// List the valid tokens of the role, the permanent one first
    #[arg(long, conflicts_with_all = ["rotate", "ttl", "uses"])]
    pub ls: bool,
    /// Revoke an additional token
    #[arg(long, value_name = "TOKEN", conflicts_with_all = ["rotate", "ttl", "uses", "ls"],
        value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub revoke: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ClientRoleArg {
    Admin,
    Read,
}

#[derive(Debug, Args)]
pub struct ClientCertArgs {
    /// Client name, also used for the file names
    #[arg(value_parser = values::file_name, required_unless_present_any = ["ls", "revoke"],
        conflicts_with_all = ["ls", "revoke"])]
    pub name: Option<String>,
    /// List unexpired certificates
    #[arg(long, conflicts_with = "revoke")]
    pub ls: bool,
    /// Revoke a certificate by serial number, or all certificates of a client
    #[arg(long, value_name = "NAME|SERIAL")]
    pub revoke: Option<String>,
    /// Format the list as json, "table TEMPLATE" or with a Go template (with --ls)
    #[arg(long, value_name = "FORMAT", requires = "ls")]
    pub format: Option<String>,
    /// Permissions of the client: admin (full access) or read (read-only)
    #[arg(long, value_enum, default_value = "admin")]
    pub role: ClientRoleArg,
    /// Validity period of the certificate
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = values::duration)]
    pub ttl: Duration,
    /// Output directory for NAME.crt, NAME.key and ca.crt
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub dir: std::path::PathBuf,
}

#[derive(Debug, Args)]
pub struct BackupKeyArgs {
    /// Only display the key
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
pub struct UnlockKeyArgs {
    /// Rotate the unlock key
    #[arg(long)]
    pub rotate: bool,
    /// Only display the key
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
pub struct LeaveArgs {
    /// Force this node to leave the cluster, ignoring warnings
    #[arg(short, long)]
    pub force: bool,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("setting").required(true).multiple(true)
    .args(["task_history_limit", "cert_expiry", "encrypt_overlays", "wireguard_port", "key_rotation", "autolock", "daemon_grace_period", "allow_faults", "acme_directory", "acme_ca", "trusted_proxy", "proxy_protocol"]))]
pub struct UpdateArgs {
    /// Task history retention limit per slot
    #[arg(long, value_name = "N")]
    pub task_history_limit: Option<u32>,
    /// Validity period for node certificates
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub cert_expiry: Option<Duration>,
    /// Encrypt new overlay networks by default
    #[arg(long)]
    pub encrypt_overlays: Option<bool>,
    /// First UDP port for WireGuard
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1024..=65503))]
    pub wireguard_port: Option<u16>,
    /// Rotation period for WireGuard keys, 0 to disable
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub key_rotation: Option<Duration>,
    /// Change manager autolocking setting
    #[arg(long)]
    pub autolock: Option<bool>,
    /// Allow weft fault add; false ends all faults
    #[arg(long)]
    pub allow_faults: Option<bool>,
    /// ACME server for the certificates of routes; "" selects Let's Encrypt
    #[arg(long, value_name = "URL")]
    pub acme_directory: Option<String>,
    /// HTTP proxies that write X-Forwarded-For themselves, and no balancers that pass TCP; replaces the list, and "" clears it
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    pub trusted_proxy: Vec<String>,
    /// Load balancers that pass TCP and send the PROXY protocol; replaces the list, and "" clears it
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    pub proxy_protocol: Vec<String>,
    /// Root certificate of a private ACME server; "" removes it
    #[arg(long, value_name = "FILE")]
    pub acme_ca: Option<String>,
    /// Time for which the tasks of a stopped daemon keep their traffic
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub daemon_grace_period: Option<Duration>,
}
