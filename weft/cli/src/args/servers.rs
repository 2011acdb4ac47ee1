//! `weft cluster up` and `weft cluster upgrade`

use std::{path::PathBuf, time::Duration};

use clap::Args;
use weft_client::Login;
use weft_docker_types::values;

#[derive(Debug, Args)]
#[command(
    after_help = "The hosts need sshd, and a login as root or with sudo without a password. If the first \
                        host is in a cluster, the others join that one. The command can be run again at any time."
)]
pub struct UpArgs {
    /// Hosts to log in to with ssh
    #[arg(value_name = "[USER@]HOST[:PORT]", required = true)]
    pub hosts: Vec<Login>,
    /// Promote hosts until the cluster has this many managers [default: 3, or 1 with fewer hosts]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    pub managers: Option<u8>,
    /// Network interface over which the hosts reach each other [default: detected]
    #[arg(long, value_name = "IFACE")]
    pub interface: Option<String>,
    /// Name of the context to save [default: that of the first host]
    #[arg(long)]
    pub name: Option<String>,
    #[command(flatten)]
    pub install: InstallArgs,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Workers come first and the leader last; containers keep running. The command stops at \
                        the first node that fails, which goes back to its former program."
)]
pub struct UpgradeArgs {
    /// Hosts to upgrade [default: all nodes, with the logins that were last used for them]
    #[arg(value_name = "[USER@]HOST[:PORT]")]
    pub hosts: Vec<Login>,
    /// File for the backup [default: a new one in ~/.config/weft/backups]
    #[arg(long, value_name = "FILE")]
    pub backup: Option<PathBuf>,
    /// Ignore the problems that weft doctor finds, and allow an older version
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub install: InstallArgs,
}

#[derive(Debug, Args)]
pub struct InstallArgs {
    /// Directory of make dist, or a program [default: this program, and the files beside it]
    #[arg(long, value_name = "PATH")]
    pub from: Option<PathBuf>,
    /// Check the hosts and show what would be done, without changing anything
    #[arg(long)]
    pub plan: bool,
    /// Time for a daemon to start, and again for its node to become ready
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = timeout)]
    pub timeout: Duration,
}

fn timeout(text: &str) -> Result<Duration, String> {
    let time = values::duration(text).map_err(|error| error.to_string())?;
    (5..=86_400).contains(&time.as_secs()).then_some(time).ok_or("expected 5s to 24h".into())
}

#[derive(Debug, Args)]
#[command(
    after_help = "Each node is drained first; a task with a volume waits for it. Workers come first and the leader \
                  last. The command stops at the first node or service that does not come back."
)]
pub struct RebootArgs {
    /// Logins of the hosts [default: all nodes]
    #[arg(value_name = "[USER@]HOST[:PORT]")]
    pub hosts: Vec<Login>,
    /// Go on although the managers lose their quorum for a while, or another node is down
    #[arg(long)]
    pub force: bool,
    /// Print the steps, and change nothing
    #[arg(long)]
    pub plan: bool,
    /// Time for each drain, boot and recovery
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = timeout)]
    pub timeout: Duration,
}
