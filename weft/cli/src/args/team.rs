//! `weft user ...`, `weft alert ...` and `weft audit`

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use weft_docker_types::values::{self, Since};

use super::{FormatArgs, ListArgs};

#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Add a user, and print an invitation or a key
    Add {
        name: String,
        #[command(flatten)]
        grant: GrantArgs,
        /// Print a key for WEFT_KEY instead of an invitation
        #[arg(long)]
        key: bool,
        /// Validity of the invitation or key [default: 1d, or 90d for a key]
        #[arg(long, value_name = "DURATION", value_parser = values::duration)]
        ttl: Option<Duration>,
    },
    /// End a user's key, invitation or login, and print a new key or invitation
    Renew {
        name: String,
        /// Validity of the invitation or key [default: 1d, or 90d for a key]
        #[arg(long, value_name = "DURATION", value_parser = values::duration)]
        ttl: Option<Duration>,
    },
    /// List users
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Show the rights of users
    Inspect {
        #[arg(required = true, value_name = "USER")]
        names: Vec<String>,
        #[command(flatten)]
        format: FormatArgs,
    },
    /// Give a user more rights
    Update {
        name: String,
        #[command(flatten)]
        grant: GrantArgs,
        /// Take away all rights that are not given
        #[arg(long)]
        replace: bool,
    },
    /// Remove users, and end their connections
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(required = true, value_name = "USER")]
        names: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub struct GrantArgs {
    /// Allow everything, which is root on all nodes
    #[arg(long)]
    pub admin: bool,
    /// Allow to see a stack and its logs
    #[arg(long, value_name = "STACK", value_delimiter = ',')]
    pub read: Vec<String>,
    /// Allow to see and change a stack
    #[arg(long, value_name = "STACK", value_delimiter = ',')]
    pub deploy: Vec<String>,
    /// Allow to see a stack, and exec, cp and port-forward in its tasks
    #[arg(long, value_name = "STACK", value_delimiter = ',')]
    pub exec: Vec<String>,
    /// Allow routes for a host, or for *.DOMAIN
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    pub route: Vec<String>,
    /// Allow to publish a port
    #[arg(long, value_delimiter = ',')]
    pub port: Vec<u16>,
    /// Allow to use a network, secret, config or volume of others, or to connect to nodes at host/PORT
    #[arg(long = "use", value_name = "KIND/NAME", value_delimiter = ',')]
    pub uses: Vec<String>,
    /// Allow GPUs
    #[arg(long)]
    pub gpus: bool,
    /// Allow tasks on managers
    #[arg(long)]
    pub managers: bool,
    /// Maximum number of tasks of a stack [default: 100]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub max_tasks: Option<u32>,
    /// Maximum and default memory limit of a task [default: 2G]
    #[arg(long, value_name = "SIZE", value_parser = values::bytes)]
    pub max_memory: Option<u64>,
}

#[derive(Debug, Subcommand)]
pub enum AlertCommand {
    /// Send the problems of the cluster to a webhook
    Add(AlertAddArgs),
    /// List the receivers of alerts
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Show receivers with their open problems
    Inspect {
        #[arg(required = true, value_name = "ALERT")]
        names: Vec<String>,
        #[command(flatten)]
        format: FormatArgs,
    },
    /// Send a test message
    Test {
        #[arg(value_name = "ALERT")]
        name: String,
    },
    /// Remove receivers
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(required = true, value_name = "ALERT")]
        names: Vec<String>,
    },
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("address").required(true))]
pub struct AlertAddArgs {
    pub name: String,
    /// URL of the webhook
    #[arg(group = "address")]
    pub url: Option<String>,
    /// Copy the URL from a secret
    #[arg(long, value_name = "SECRET", group = "address")]
    pub url_secret: Option<String>,
    /// Form of the messages
    #[arg(long, default_value = "json", value_parser = ["json", "slack", "text"], ignore_case = true)]
    pub format: String,
    /// Send no problems, but call the URL each minute while the cluster has a leader
    #[arg(long, conflicts_with = "format")]
    pub heartbeat: bool,
    /// Sign each message with a copy of this secret
    #[arg(long, value_name = "SECRET", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub sign_secret: Option<String>,
}

#[derive(Debug, Args)]
pub struct AuditArgs {
    /// Show only this stack
    #[arg(long)]
    pub stack: Option<String>,
    /// Show only this user
    #[arg(long)]
    pub user: Option<String>,
    /// Show only refusals
    #[arg(long)]
    pub refused: bool,
    /// Show records since a timestamp, or a duration such as 10m
    #[arg(long, value_name = "TIME", value_parser = values::since)]
    pub since: Option<Since>,
    /// Number of newest records
    #[arg(short = 'n', long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub tail: u32,
    #[command(flatten)]
    pub format: FormatArgs,
}
