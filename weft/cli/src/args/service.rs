//! `weft service ...`. `create` and `update` share the single-value settings; `update` changes
//! lists with `--X-add` and `--X-rm`, as in Docker.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand, ValueEnum};
use weft_docker_types::values;
use weft_proto::v1;

use super::{
    ListArgs,
    container::LogFlags,
    rollout::{RolloutFlags, WaitArgs},
    run::HealthFlags,
    runtime::ServiceStatsArgs,
    secret::{SecretChanges, SecretFlags},
};
use crate::options::log::LogDriverFlags;

#[derive(Debug, Subcommand)]
pub enum ServiceCommand {
    /// Create a new service
    Create(Box<ServiceCreateArgs>),
    /// List services
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// List the tasks of one or more services
    Ps(ServicePsArgs),
    /// Display detailed information on one or more services
    Inspect(ServiceInspectArgs),
    /// Update a service
    Update(Box<ServiceUpdateArgs>),
    /// Scale one or more replicated services
    Scale(ServiceScaleArgs),
    /// Revert changes to a service's configuration
    Rollback(ServiceRollbackArgs),
    /// Run a job now, or a one-off command of a service
    Run(ServiceRunArgs),
    /// Move tasks until a service is spread evenly over the nodes
    Rebalance(ServiceRebalanceArgs),
    /// Fetch the logs of a service or task
    Logs(ServiceLogsArgs),
    /// Display the resource use of services, now and in the last hour
    Stats(ServiceStatsArgs),
    /// Remove one or more services
    #[command(visible_alias = "remove")]
    Rm(ServiceNames),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum EndpointModeArg {
    Vip,
    Dnsrr,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RestartArg {
    Any,
    OnFailure,
    None,
}

/// Settings shared by `create` and `update`.
#[derive(Debug, Clone, Default, PartialEq, Args)]
pub struct Settings {
    #[command(flatten)]
    pub pin: super::image::PinArgs,
    /// Number of tasks
    #[arg(long, value_name = "N", value_parser = values::replicas)]
    pub replicas: Option<u32>,
    /// Maximum number of tasks of a replicated job that run at once (0: all)
    #[arg(long, value_name = "N", value_parser = values::replicas)]
    pub max_concurrent: Option<u32>,
    /// Stop a task of a job after this time, as a failure (0: no limit)
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub job_timeout: Option<Duration>,
    /// Run a job at these times, such as '0 3 * * *' or @daily; none removes the schedule
    #[arg(long, value_name = "CRON")]
    pub schedule: Option<String>,
    /// Time zone of the schedule, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE")]
    pub time_zone: Option<String>,
    /// Maximum number of tasks per node (0: unlimited)
    #[arg(long, value_name = "N")]
    pub replicas_max_per_node: Option<u32>,
    /// Endpoint mode: vip (one virtual IP for the service) or dnsrr (DNS round robin over the task IPs)
    #[arg(long, value_enum)]
    pub endpoint_mode: Option<EndpointModeArg>,
    /// Time for open connections to end before a task is stopped [default: 10s with published
    /// ports or a virtual IP, otherwise 0s]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub drain_timeout: Option<Duration>,
    /// Keep connections on the client's node (node), or among the nodes that have its value of a
    /// label, while a task serves there; none turns this off
    #[arg(long, value_name = "node|LABEL", value_parser = values::prefer_near)]
    pub prefer_near: Option<String>,
    /// Take the traffic from a task that fails its health check, and keep it running
    #[arg(long)]
    pub readiness: Option<bool>,
    /// Count the tasks as members of this database, with those of other services that name it
    #[arg(long, value_name = "NAME")]
    pub member_of: Option<String>,
    /// Send all connections to the task in which this command succeeds; empty removes the check
    #[arg(long, value_name = "COMMAND")]
    pub primary_cmd: Option<String>,
    /// Let only this network alias follow the primary; the other names list all tasks
    #[arg(long, value_name = "ALIAS")]
    pub primary_alias: Option<String>,
    #[command(flatten)]
    pub rules: super::traffic::RuleSettings,
    /// Container hostname
    #[arg(long)]
    pub hostname: Option<String>,
    /// Condition for restarting a task
    #[arg(long, value_enum)]
    pub restart_condition: Option<RestartArg>,
    /// Delay between restart attempts
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub restart_delay: Option<Duration>,
    /// Maximum restarts per task (0: unlimited)
    #[arg(long, value_name = "N")]
    pub restart_max_attempts: Option<u32>,
    /// Time within which --restart-max-attempts counts the restarts
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub restart_window: Option<Duration>,
    /// Time to wait before force killing a container
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub stop_grace_period: Option<Duration>,
    #[command(flatten)]
    pub rollout: RolloutFlags,
    /// Reserve memory on the node of each task, such as 512m
    #[arg(long, value_name = "BYTES", value_parser = values::bytes)]
    pub reserve_memory: Option<u64>,
    /// Reserve CPUs on the node of each task, such as 0.5
    #[arg(long = "reserve-cpu", value_name = "CPUS", value_parser = values::nano_cpus)]
    pub reserve_nano_cpus: Option<u64>,
    /// Limit memory per task, such as 512m (0: unlimited)
    #[arg(long, value_name = "BYTES", value_parser = values::bytes)]
    pub limit_memory: Option<u64>,
    /// Limit CPUs per task, such as 0.5 (0: unlimited)
    #[arg(long = "limit-cpu", value_name = "CPUS", value_parser = values::nano_cpus)]
    pub limit_nano_cpus: Option<u64>,
    /// Limit number of processes per task (0: unlimited)
    #[arg(long, value_name = "N")]
    pub limit_pids: Option<u64>,
    /// Working directory inside the container
    #[arg(short, long, value_name = "DIR")]
    pub workdir: Option<String>,
    /// Username or UID: NAME|UID[:GROUP|GID]
    #[arg(short, long)]
    pub user: Option<String>,
    /// Allocate a pseudo-TTY
    #[arg(short, long)]
    pub tty: Option<bool>,
    /// Preference of the kernel's out-of-memory killer, from -1000 to 1000
    #[arg(long, value_name = "N")]
    pub oom_score_adj: Option<i32>,
    /// Swap per task in addition to --limit-memory (-1: unlimited) [default: as much as memory]
    #[arg(long, value_name = "BYTES", value_parser = values::swap::limit)]
    pub memory_swap: Option<i64>,
    #[command(flatten)]
    pub log: LogDriverFlags,
}

#[derive(Debug, Args)]
#[command(
    allow_negative_numbers = true,
    after_help = "Without --detach, the command waits for the service to converge. It fails with exit code 1 \
                  after 3 failed tasks in one slot, after 5 seconds without a node or an address for a task, or \
                  after 30 seconds without progress; the service is not removed."
)]
pub struct ServiceCreateArgs {
    /// Service name [default: random]
    #[arg(long)]
    pub name: Option<String>,
    /// Service mode: replicated, global, replicated-job or global-job
    #[arg(long, default_value = "replicated", value_parser = values::service_mode)]
    pub mode: values::ModeArg,
    /// Network attachments: NAME[,alias=ALIAS] or name=NAME,alias=ALIAS; none for no way out
    #[arg(long, visible_alias = "net", value_name = "NETWORK", value_parser = values::network)]
    pub network: Vec<v1::NetworkAttachmentSpec>,
    /// Publish a port on every node: [IP:][PORT:]TARGET[/PROTOCOL], or
    /// published=PORT,target=PORT with any of protocol=udp, mode=host, local=true, affinity=client
    /// and proxy-protocol=v2
    #[arg(short, long, value_name = "PORT", value_parser = values::port::publish)]
    pub publish: Vec<values::port::Ports>,
    /// List the tasks in DNS under _NAME._PROTOCOL.SERVICE (SRV); with ",all" after the port, also
    /// those that are not healthy
    #[arg(long, value_name = "NAME=PORT[/PROTOCOL]", value_parser = values::named_port::parse)]
    pub named_port: Vec<v1::NamedPort>,
    /// Placement constraints, such as node.labels.zone==a or service!=db
    #[arg(long, value_name = "EXPR", value_parser = values::constraint)]
    pub constraint: Vec<String>,
    /// Add a placement preference, such as spread=node.labels.zone
    #[arg(long, value_name = "PREF", value_parser = values::preference)]
    pub placement_pref: Vec<String>,
    /// Set environment variables; K alone copies the local value
    #[arg(short, long, value_name = "K[=V]", value_parser = values::env)]
    pub env: Vec<String>,
    /// Read environment variables from a file, one K=V or K per line; quotes, inline comments and trailing spaces are kept
    #[arg(long, value_name = "FILE")]
    pub env_file: Vec<PathBuf>,
    #[command(flatten)]
    pub secrets: SecretFlags,
    /// Attach a filesystem mount: type=volume,source=NAME,target=DIR[,scope=node],
    /// type=bind,source=DIR,target=DIR[,readonly] or type=tmpfs,target=DIR
    #[arg(long, value_name = "MOUNT", value_parser = values::mount)]
    pub mount: Vec<v1::Mount>,
    /// Program to run instead of the image's entrypoint, split as by a shell
    #[arg(long, value_name = "COMMAND", value_parser = values::words)]
    pub entrypoint: Option<values::Words>,
    /// Add additional groups to join, by name or GID
    #[arg(long, value_name = "GROUP")]
    pub group: Vec<String>,
    /// Set a resource limit of the processes, such as nofile=1024:4096 (-1: unlimited)
    #[arg(long, value_name = "NAME=SOFT[:HARD]", value_parser = values::ulimit)]
    pub ulimit: Vec<v1::Ulimit>,
    /// Add a Linux capability, or ALL
    #[arg(long, value_name = "CAP")]
    pub cap_add: Vec<String>,
    /// Drop a Linux capability, or ALL
    #[arg(long, value_name = "CAP")]
    pub cap_drop: Vec<String>,
    /// Run an init inside the container that forwards signals and reaps processes
    #[arg(long)]
    pub init: bool,
    /// Mount the container's root filesystem read-only
    #[arg(long)]
    pub read_only: bool,
    /// Signal to stop the container, by name or number [default: TERM]
    #[arg(long, value_name = "SIGNAL", value_parser = values::signal)]
    pub stop_signal: Option<u32>,
    /// Set a namespaced kernel parameter
    #[arg(long, value_name = "K=V", value_parser = values::key_value)]
    pub sysctl: Vec<(String, String)>,
    /// Set one or more custom host-to-IP mappings
    #[arg(long, value_name = "NAME:IP", value_parser = values::run::add_host)]
    pub host: Vec<String>,
    /// Set custom DNS servers
    #[arg(long, value_name = "IP", value_parser = values::address)]
    pub dns: Vec<std::net::IpAddr>,
    /// Set custom DNS search domains
    #[arg(long, value_name = "DOMAIN")]
    pub dns_search: Vec<String>,
    /// Set DNS options
    #[arg(long, visible_alias = "dns-opt", value_name = "OPTION")]
    pub dns_option: Vec<String>,
    /// Service labels
    #[arg(short, long, value_name = "K=V", value_parser = values::label)]
    pub label: Vec<(String, String)>,
    /// Container labels
    #[arg(long, value_name = "K=V", value_parser = values::label)]
    pub container_label: Vec<(String, String)>,
    #[command(flatten)]
    pub settings: Settings,
    #[command(flatten)]
    pub wait: WaitArgs,
    #[command(flatten)]
    pub health: HealthFlags,
    /// Image, then the command and its arguments
    // A single list, so that flags after the image belong to the command.
    /// Image, then the command and its arguments
    #[arg(required = true, trailing_var_arg = true, value_names = ["IMAGE", "COMMAND"])]
    pub image_and_args: Vec<String>,
}

#[derive(Debug, Args)]
#[command(allow_negative_numbers = true)]
pub struct ServiceUpdateArgs {
    /// Pause the update after this many tasks; an update without changes resumes it
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), conflicts_with = "rollback")]
    pub pause_after: Option<u32>,
    /// Roll back to the previous specification; cannot be combined with changes
    #[arg(long)]
    pub rollback: bool,
    /// Print what would change and how many tasks it affects, and change nothing
    #[arg(long)]
    pub plan: bool,
    #[command(flatten)]
    pub changes: ServiceChanges,
    #[command(flatten)]
    pub wait: WaitArgs,
    pub service: String,
}

/// Changes to a service's spec.
#[derive(Debug, Default, PartialEq, Args)]
pub struct ServiceChanges {
    #[command(flatten)]
    pub settings: Settings,
    /// Service image
    #[arg(long)]
    pub image: Option<String>,
    /// Service command and arguments, split as by a shell
    #[arg(long, value_name = "COMMAND", value_parser = values::words, allow_hyphen_values = true)]
    pub args: Option<values::Words>,
    /// Program to run instead of the image's entrypoint, split as by a shell; empty: the image's
    #[arg(long, value_name = "COMMAND", value_parser = values::words)]
    pub entrypoint: Option<values::Words>,
    /// Force update even if no changes require it
    #[arg(long)]
    pub force: bool,
    /// Add a network
    #[arg(long, value_name = "NETWORK", value_parser = values::network)]
    pub network_add: Vec<v1::NetworkAttachmentSpec>,
    /// Remove a network
    #[arg(long, value_name = "NETWORK")]
    pub network_rm: Vec<String>,
    /// Add or update a published port
    #[arg(long, value_name = "PORT", value_parser = values::port::publish)]
    pub publish_add: Vec<values::port::Ports>,
    /// Remove a published port by its target port, or by PORT:TARGET
    #[arg(long, value_name = "PORT", value_parser = values::port::publish)]
    pub publish_rm: Vec<values::port::Ports>,
    /// Add or update a named port
    #[arg(long, value_name = "NAME=PORT[/PROTOCOL]", value_parser = values::named_port::parse)]
    pub named_port_add: Vec<v1::NamedPort>,
    /// Remove a named port
    #[arg(long, value_name = "NAME[/PROTOCOL]", value_parser = values::named_port::selector)]
    pub named_port_rm: Vec<v1::NamedPort>,
    #[command(flatten)]
    pub rules: super::traffic::RuleChanges,
    /// Add or update a placement constraint
    #[arg(long, value_name = "EXPR", value_parser = values::constraint)]
    pub constraint_add: Vec<String>,
    /// Remove a placement constraint
    #[arg(long, value_name = "EXPR")]
    pub constraint_rm: Vec<String>,
    /// Add a placement preference
    #[arg(long, value_name = "PREF", value_parser = values::preference)]
    pub placement_pref_add: Vec<String>,
    /// Remove a placement preference
    #[arg(long, value_name = "PREF")]
    pub placement_pref_rm: Vec<String>,
    /// Add or update an environment variable
    #[arg(long, value_name = "K[=V]", value_parser = values::env)]
    pub env_add: Vec<String>,
    /// Remove an environment variable
    #[arg(long, value_name = "K")]
    pub env_rm: Vec<String>,
    #[command(flatten)]
    pub secrets: SecretChanges,
    /// Add or update a mount on a service
    #[arg(long, value_name = "MOUNT", value_parser = values::mount)]
    pub mount_add: Vec<v1::Mount>,
    /// Remove a mount by its target path
    #[arg(long, value_name = "TARGET")]
    pub mount_rm: Vec<String>,
    /// Add an additional group to join, by name or GID
    #[arg(long, value_name = "GROUP")]
    pub group_add: Vec<String>,
    /// Remove an additional group
    #[arg(long, value_name = "GROUP")]
    pub group_rm: Vec<String>,
    /// Add or update a resource limit of the processes
    #[arg(long, value_name = "NAME=SOFT[:HARD]", value_parser = values::ulimit)]
    pub ulimit_add: Vec<v1::Ulimit>,
    /// Remove a resource limit by its name
    #[arg(long, value_name = "NAME")]
    pub ulimit_rm: Vec<String>,
    /// Add a custom host-to-IP mapping
    #[arg(long, value_name = "NAME:IP", value_parser = values::run::add_host)]
    pub host_add: Vec<String>,
    /// Remove a custom host-to-IP mapping
    #[arg(long, value_name = "NAME:IP")]
    pub host_rm: Vec<String>,
    /// Add a custom DNS server
    #[arg(long, value_name = "IP", value_parser = values::address)]
    pub dns_add: Vec<std::net::IpAddr>,
    /// Remove a custom DNS server
    #[arg(long, value_name = "IP")]
    pub dns_rm: Vec<String>,
    /// Add a custom DNS search domain
    #[arg(long, value_name = "DOMAIN")]
    pub dns_search_add: Vec<String>,
    /// Remove a DNS search domain
    #[arg(long, value_name = "DOMAIN")]
    pub dns_search_rm: Vec<String>,
    /// Add a DNS option
    #[arg(long, value_name = "OPTION")]
    pub dns_option_add: Vec<String>,
    /// Remove a DNS option
    #[arg(long, value_name = "OPTION")]
    pub dns_option_rm: Vec<String>,
    /// Add or update a service label
    #[arg(long, value_name = "K=V", value_parser = values::label)]
    pub label_add: Vec<(String, String)>,
    /// Remove a service label by its key
    #[arg(long, value_name = "K")]
    pub label_rm: Vec<String>,
    /// Add or update a container label
    #[arg(long, value_name = "K=V", value_parser = values::label)]
    pub container_label_add: Vec<(String, String)>,
    /// Remove a container label by its key
    #[arg(long, value_name = "K")]
    pub container_label_rm: Vec<String>,
    /// Add or update a namespaced kernel parameter
    #[arg(long, value_name = "K=V", value_parser = values::key_value)]
    pub sysctl_add: Vec<(String, String)>,
    /// Remove a kernel parameter by its key
    #[arg(long, value_name = "K")]
    pub sysctl_rm: Vec<String>,
    /// Add a Linux capability, or ALL; RESET removes those added before
    #[arg(long, value_name = "CAP")]
    pub cap_add: Vec<String>,
    /// Drop a Linux capability, or ALL; RESET restores those dropped before
    #[arg(long, value_name = "CAP")]
    pub cap_drop: Vec<String>,
    /// Run an init inside the container that forwards signals and reaps processes
    #[arg(long)]
    pub init: Option<bool>,
    /// Mount the container's root filesystem read-only
    #[arg(long)]
    pub read_only: Option<bool>,
    /// Signal to stop the container, by name or number
    #[arg(long, value_name = "SIGNAL", value_parser = values::signal)]
    pub stop_signal: Option<u32>,
    #[command(flatten)]
    pub health: HealthFlags,
}

#[derive(Debug, Args)]
pub struct ServicePsArgs {
    #[arg(required = true, value_name = "SERVICE")]
    pub services: Vec<String>,
    #[command(flatten)]
    pub list: ListArgs,
    /// Do not map IDs to names
    #[arg(long)]
    pub no_resolve: bool,
}

#[derive(Debug, Args)]
pub struct ServiceInspectArgs {
    #[arg(required = true, value_name = "SERVICE")]
    pub services: Vec<String>,
    /// Format output as json or with a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Print the information in a human-friendly format
    #[arg(long, conflicts_with = "format")]
    pub pretty: bool,
}

#[derive(Debug, Args)]
pub struct ServiceScaleArgs {
    /// Service, and its new number of replicas
    #[arg(required = true, value_name = "SERVICE=N", value_parser = values::scale)]
    pub scales: Vec<(String, u32)>,
    #[command(flatten)]
    pub wait: WaitArgs,
}

#[derive(Debug, Args)]
pub struct ServiceRollbackArgs {
    pub service: String,
    #[command(flatten)]
    pub restrictions: super::rollout::RestrictionArgs,
    #[command(flatten)]
    pub wait: WaitArgs,
}

#[derive(Debug, Args)]
pub struct ServiceRunArgs {
    pub service: String,
    #[command(flatten)]
    pub wait: WaitArgs,
    /// Keep standard input of the command open
    #[arg(short, long, requires = "command")]
    pub interactive: bool,
    /// Allocate a terminal for the command
    #[arg(short, long, requires = "command")]
    pub tty: bool,
    #[command(flatten)]
    pub one_off: OneOffFlags,
    /// Command to run once in a new task, with the image, variables, networks and mounts of the service
    #[arg(last = true, conflicts_with = "detach")]
    pub command: Vec<String>,
}

#[derive(Debug, Default, PartialEq, Args)]
pub struct OneOffFlags {
    /// Set environment variables
    #[arg(short, long, value_name = "K[=V]", value_parser = values::env)]
    pub env: Vec<String>,
    /// User of the command
    #[arg(short, long)]
    pub user: Option<String>,
    /// Working directory of the command
    #[arg(short, long, value_name = "DIR")]
    pub workdir: Option<String>,
    /// Replace the entrypoint
    #[arg(long, value_name = "COMMAND")]
    pub entrypoint: Option<String>,
}

#[derive(Debug, Args)]
pub struct ServiceRebalanceArgs {
    pub service: String,
    /// Also move the volumes of members of a database that share a node
    #[arg(long)]
    pub volumes: bool,
    /// Show the moves, and change nothing
    #[arg(long)]
    pub plan: bool,
    #[command(flatten)]
    pub wait: WaitArgs,
}

#[derive(Debug, Args)]
pub struct TaskLogFlags {
    #[command(flatten)]
    pub flags: LogFlags,
    /// Print log lines as written, without the task name
    #[arg(long)]
    pub raw: bool,
    /// Do not truncate output
    #[arg(long)]
    pub no_trunc: bool,
    /// Do not include task IDs in output
    #[arg(long)]
    pub no_task_ids: bool,
    /// Do not map IDs to names
    #[arg(long)]
    pub no_resolve: bool,
}

#[derive(Debug, Args)]
pub struct ServiceLogsArgs {
    #[command(flatten)]
    pub flags: TaskLogFlags,
    /// Service or task
    #[arg(value_name = "SERVICE|TASK")]
    pub target: String,
}

#[derive(Debug, Args)]
pub struct ServiceNames {
    #[arg(required = true, value_name = "SERVICE")]
    pub services: Vec<String>,
}

impl ServiceChanges {
    /// Whether a flag names the rules, and so asks for what they then admit.
    pub fn edits_rules(&self) -> bool {
        self.settings.rules != Default::default() || self.rules != Default::default()
    }
}
