//! Connection options, accepted before and after the command. clap's global options do not work
//! here: in `service create --host NAME:IP` (Docker's), `--host` has another meaning. So each
//! command gets its own copy of the options, and the copy takes precedence.

use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, parser::ValueSource};
use weft_client::{Connection, DEFAULT_HOST};

/// Commands that do not connect to a daemon.
const OFFLINE: [&str; 6] = ["schema", "daemon", "lab", "context", "completion", "man"];
/// clap IDs of the copies.
const HOST: &str = "connection-host";
const CA: &str = "connection-tls-ca";
const CERT: &str = "connection-tls-cert";
const KEY: &str = "connection-tls-key";
const NODE: &str = "connection-node";
const HEADING: &str = "Connection";

#[derive(Debug, Clone, Args)]
#[command(next_help_heading = HEADING)]
pub struct ConnectionFlags {
    /// Daemon socket to connect to: unix:///PATH, tcp://HOST:PORT or ssh://USER@HOST
    #[arg(short = 'H', long, env = "WEFT_HOST", default_value = DEFAULT_HOST, value_name = "URI")]
    pub host: String,
    /// Trust only certificates of this CA (PEM, for tcp://)
    #[arg(long, value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// Client certificate (PEM, for tcp://)
    #[arg(long, value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,
    /// Client private key (PEM, for tcp://)
    #[arg(long, value_name = "FILE")]
    pub tls_key: Option<PathBuf>,
    /// Target node for containers and local networks, if the daemon is a manager [default: the daemon's node]
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
}

/// Adds a copy of the options to every command.
pub fn copy_to_commands(command: Command) -> Command {
    copy(command, true)
}

fn copy(mut command: Command, top: bool) -> Command {
    let names: Vec<String> = command
        .get_subcommands()
        .filter(|child| !(child.is_hide_set() || top && OFFLINE.contains(&child.get_name())))
        .map(|child| child.get_name().to_owned())
        .collect();
    for name in &names {
        command = command.mut_subcommand(name, |child| copy(child, false));
    }
    if top || command.is_subcommand_required_set() {
        return command;
    }
    let host = Arg::new(HOST)
        .short('H')
        .value_name("URI")
        .help("Daemon socket to connect to: unix:///PATH, tcp://HOST:PORT or ssh://USER@HOST");
    let taken = command.get_arguments().any(|arg| arg.get_long() == Some("host"));
    let host = if taken { host } else { host.long("host") };
    let file = |id: &'static str, long: &'static str, help: &'static str| {
        Arg::new(id)
            .long(long)
            .value_name("FILE")
            .help(help)
            .value_parser(clap::value_parser!(PathBuf))
    };
    let node = Arg::new(NODE)
        .long("node")
        .value_name("NODE")
        .help("Target node for containers and local networks, if the daemon is a manager [default: the daemon's node]");
    let all = [
        host,
        node,
        file(CA, "tls-ca", "Trust only certificates of this CA (PEM, for tcp://)"),
        file(CERT, "tls-cert", "Client certificate (PEM, for tcp://)"),
        file(KEY, "tls-key", "Client private key (PEM, for tcp://)"),
    ];
    command.args(all.map(|arg| arg.action(ArgAction::Set).help_heading(HEADING)))
}

impl From<ConnectionFlags> for Connection {
    fn from(ConnectionFlags { host, tls_ca, tls_cert, tls_key, node }: ConnectionFlags) -> Self {
        Self { host, tls_ca, tls_cert, tls_key, node }
    }
}

impl ConnectionFlags {
    /// Applies the options given after the command.
    pub fn refine(&mut self, matches: &ArgMatches) {
        let leaf = leaf(matches);
        if let Some(host) = given::<String>(leaf, HOST) {
            self.host = host;
        }
        if let Some(node) = given::<String>(leaf, NODE) {
            self.node = Some(node);
        }
        let files = [(CA, &mut self.tls_ca), (CERT, &mut self.tls_cert), (KEY, &mut self.tls_key)];
        for (id, field) in files {
            if let Some(path) = given::<PathBuf>(leaf, id) {
                *field = Some(path);
            }
        }
    }
}

fn given<T: Clone + Send + Sync + 'static>(leaf: &ArgMatches, id: &str) -> Option<T> {
    // Commands without the copies do not define the ID.
    let value = leaf.try_get_one::<T>(id).ok().flatten()?;
    (leaf.value_source(id) == Some(ValueSource::CommandLine)).then(|| value.clone())
}

fn leaf(matches: &ArgMatches) -> &ArgMatches {
    matches.subcommand().map_or(matches, |(_, deeper)| leaf(deeper))
}

/// Whether a host takes precedence over the context: flags come before the environment, and at the
/// same level the host comes first.
pub fn overrides_context(matches: &ArgMatches) -> bool {
    let host = matches.value_source("host").filter(|source| *source != ValueSource::DefaultValue);
    given::<String>(leaf(matches), HOST).is_some()
        || (host.is_some() && host >= matches.value_source("context"))
}
