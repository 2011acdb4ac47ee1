//! Command line definitions, one file per object type. Values are validated here, before a
//! command runs.

pub mod attachment;
pub mod boolean;
pub mod cluster;
pub mod compose;
pub mod connection;
pub mod consent;
pub mod container;
pub mod context;
pub mod device;
pub mod fault;
pub mod image;
pub mod lab;
pub mod layer;
pub mod managed_plugin;
pub mod nearest;
pub mod network;
pub mod node;
pub mod plugin;
pub mod policy;
pub mod port_forward;
pub mod private;
pub mod rollout;
pub mod route;
pub mod run;
pub mod runtime;
pub mod scope;
pub mod secret;
pub mod servers;
pub mod service;
pub mod stack;
pub mod system;
pub mod target;
pub mod team;
pub mod trace;
pub mod traffic;
pub mod unsupported;
pub mod volume;
pub mod volume_move;

use std::path::PathBuf;

use clap::{ArgMatches, Args, Parser, Subcommand};
use weft_docker_types::values;

use connection::ConnectionFlags;

/// Run containers and services on a cluster of Linux hosts
#[derive(Debug, Parser)]
#[command(
    name = "weft",
    version,
    propagate_version = false,
    disable_help_subcommand = true,
    after_help = "Run 'weft COMMAND --help' for the options of a command, and for examples."
)]
pub struct Cli {
    #[command(flatten)]
    pub connection: ConnectionFlags,
    /// Saved connection to use unless a host is given
    #[arg(short, long, env = "WEFT_CONTEXT", value_name = "NAME")]
    pub context: Option<String>,
    #[command(subcommand)]
    pub command: Command,
    /// All that was parsed, for the flags of `daemon`, which this crate does not know.
    #[arg(skip)]
    pub matches: ArgMatches,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the daemon
    Daemon,
    /// Create, join and manage the cluster
    #[command(subcommand, visible_alias = "swarm")]
    Cluster(cluster::ClusterCommand),
    /// Manage nodes
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Manage networks
    #[command(subcommand)]
    Network(network::NetworkCommand),
    /// Manage the allowed connections inside networks
    #[command(subcommand)]
    Policy(policy::PolicyCommand),
    /// Connect laptops and phones to a network with WireGuard
    #[command(subcommand)]
    Device(device::DeviceCommand),
    /// Manage the host names and HTTPS of services
    #[command(subcommand)]
    Route(route::RouteCommand),
    /// Make links slow, lossy or dead for a while
    #[command(subcommand)]
    Fault(fault::FaultCommand),
    /// Manage volumes
    #[command(subcommand)]
    Volume(volume::VolumeCommand),
    /// Manage plugins
    #[command(subcommand)]
    Plugin(managed_plugin::ManagedPluginCommand),
    /// Manage secrets
    #[command(subcommand)]
    Secret(secret::SecretCommand),
    /// Manage configs
    #[command(subcommand)]
    Config(secret::SecretCommand),
    /// Manage services
    #[command(subcommand)]
    Service(service::ServiceCommand),
    /// Manage stacks
    #[command(subcommand)]
    Stack(stack::StackCommand),
    /// Run a Compose project on the cluster
    Compose(compose::ComposeArgs),
    /// Run test clusters on this machine
    Lab(lab::LabArgs),
    /// Import the objects of another orchestrator
    #[command(subcommand)]
    Import(stack::ImportCommand),
    #[command(flatten)]
    Verb(container::Verb),
    /// Manage containers
    #[command(subcommand)]
    Container(container::ContainerCommand),
    /// List images
    Images(image::ImagesArgs),
    #[command(flatten)]
    ImageVerb(image::ImageVerb),
    /// Remove one or more images
    Rmi(image::ImageRmArgs),
    /// Log in to a registry
    Login(image::LoginArgs),
    /// Log out of a registry
    Logout(image::LogoutArgs),
    /// Manage images
    #[command(subcommand)]
    Image(image::ImageCommand),
    /// Connect two containers with a point-to-point link
    P2p(run::P2pArgs),
    /// Manage Weft on this node
    #[command(subcommand)]
    System(system::SystemCommand),
    /// List containers
    Ps(container::PsArgs),
    /// Show each hop of a connection, and where it stops
    Trace(trace::TraceArgs),
    /// Show which services connect to what
    Flows(traffic::FlowsArgs),
    /// Write the packets of a service as pcapng
    Capture(traffic::CaptureArgs),
    /// Manage users and their rights
    #[command(subcommand)]
    User(team::UserCommand),
    /// Send problems to webhooks
    #[command(subcommand)]
    Alert(team::AlertCommand),
    /// Show who changed, entered or was refused what
    Audit(team::AuditArgs),
    /// Forward ports of this host to a task on any node
    PortForward(port_forward::PortForwardArgs),
    /// Display a live view of the cluster, or a container's processes
    Top(runtime::TopArgs),
    /// Open a read-only web page of the cluster
    Ui(UiArgs),
    /// Show events as they happen
    Events(runtime::EventsArgs),
    /// Manage saved connections to daemons
    #[command(subcommand)]
    Context(context::ContextCommand),
    /// Display detailed information on objects of any type
    Inspect(container::InspectArgs),
    /// Attach to a running container, or connect a network namespace or virtual machine to a network
    Attach(attachment::AttachArgs),
    /// Disconnect network namespaces or virtual machines
    Detach(attachment::DetachArgs),
    /// Display system-wide information
    Info(FormatArgs),
    /// Diagnose this node and its connections
    Doctor(FormatArgs),
    /// Show version information
    Version(FormatArgs),
    /// Generate a shell completion script
    Completion(CompletionArgs),
    /// Generate man pages
    Man(ManArgs),
    /// Print the JSON schema of stack files or lab files, for editors
    Schema {
        #[arg(value_parser = ["stack", "lab"])]
        file: String,
    },
}

/// Arguments of a command in which `-h` is not `--help`.
#[derive(Debug, Args)]
pub struct WithLongHelp<T: Args> {
    /// Print help
    #[arg(long, action = clap::ArgAction::Help)]
    help: Option<bool>,
    #[command(flatten)]
    pub args: T,
}

/// Options shared by all list commands.
#[derive(Debug, Clone, Default, PartialEq, Args)]
pub struct ListArgs {
    /// Only display IDs
    #[arg(short, long)]
    pub quiet: bool,
    /// Do not truncate output
    #[arg(long)]
    pub no_trunc: bool,
    /// Filter output, such as name=web; values of the same key are alternatives
    #[arg(short, long = "filter", value_name = "K=V", value_parser = values::key_value)]
    pub filters: Vec<(String, String)>,
    /// Format output as json, "table TEMPLATE" or with a Go template
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
}

#[derive(Debug, Clone, Default, Args)]
pub struct FormatArgs {
    /// Format output as json or with a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
}

#[derive(Debug, Args)]
pub struct UiArgs {
    /// Port on 127.0.0.1 [default: 9325, or a free one if that is in use]
    #[arg(short, long)]
    pub port: Option<u16>,
    /// Only print the address, and start no browser
    #[arg(long)]
    pub no_open: bool,
}

#[derive(Debug, Args)]
pub struct CompletionArgs {
    pub shell: clap_complete::Shell,
}

#[derive(Debug, Args)]
pub struct ManArgs {
    /// Output directory, created if missing
    pub dir: PathBuf,
}

#[derive(Debug, Args)]
pub struct PruneFilterArgs {
    /// Remove only what matches: until=24h, label=K[=V] or label!=K[=V]
    #[arg(long = "filter", value_name = "K=V", value_parser = values::key_value)]
    pub filters: Vec<(String, String)>,
}
