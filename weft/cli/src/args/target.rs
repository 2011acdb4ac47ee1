//! Refuses `--node` and `--context` for commands that would act on another host than the one named.

use clap::{ArgMatches, parser::ValueSource};

use super::{
    Cli, Command, cluster::ClusterCommand, context, network::NetworkCommand, system::SystemCommand,
};
use crate::error::{CliError, Result};

/// The value of `--node` for the node of the connected daemon.
pub(crate) const OWN: &str = "self";

/// Checks that the command can follow the options that select a host.
pub fn check(cli: &Cli, matches: &ArgMatches) -> Result {
    let refuse = |flag: &str, why: &str, hint: String| {
        Err(CliError::refused(path(matches), format!("{flag} cannot be used: {why}")).or_hint(hint))
    };
    let here = "the command acts only on the host that it runs on";
    if let Some(node) = cli.connection.node.as_deref().filter(|node| *node != OWN) {
        if let Command::Cluster(
            ClusterCommand::Up(_) | ClusterCommand::Upgrade(_) | ClusterCommand::Reboot(_),
        ) = cli.command
        {
            return refuse(
                "--node",
                "the command logs in with ssh",
                "name hosts as arguments".into(),
            );
        }
        let hint = format!("run it on node {node}, without --node");
        if is_local(&cli.command) || matches!(cli.command, Command::System(SystemCommand::Reset(_)))
        {
            return refuse("--node", here, hint);
        }
        if is_not_forwarded(&cli.command) {
            return refuse("--node", "managers do not forward this command", hint);
        }
    }
    // WEFT_CONTEXT is meant for other commands: a plugin inherits it from the user's shell.
    let typed = matches.value_source("context") == Some(ValueSource::CommandLine);
    if typed && matches!(cli.command, Command::Cluster(ClusterCommand::Up(_))) {
        let hint = "name a manager as the first host, and the context with --name".to_owned();
        return refuse("--context", "the first host determines the cluster", hint);
    }
    if typed && cli.context.as_deref() != Some(context::DEFAULT) && is_local(&cli.command) {
        return refuse("--context", here, "run it on that host, without --context".to_owned());
    }
    Ok(())
}

/// Whether a command runs without a look at the saved contexts.
fn is_local(command: &Command) -> bool {
    matches!(
        command,
        Command::Daemon
            | Command::Lab(_)
            | Command::Network(NetworkCommand::Plugin(_))
            | Command::System(SystemCommand::DialStdio)
    )
}

/// Whether a command concerns one node, and only the connected daemon answers it.
fn is_not_forwarded(command: &Command) -> bool {
    use ClusterCommand::{Init, Join, Leave, Restore, Unlock};
    if let Command::Attach(args) = command {
        return args.container.is_none();
    }
    matches!(
        command,
        Command::Cluster(Init(_) | Join(_) | Leave(_) | Restore(_) | Unlock)
            | Command::Network(NetworkCommand::Expose(_) | NetworkCommand::Unexpose(_))
            | Command::System(SystemCommand::Info(_))
            | Command::Detach(_)
            | Command::Doctor(_)
            | Command::Info(_)
            | Command::Version(_)
    )
}

/// Returns the path of the command, such as `system reset`.
fn path(matches: &ArgMatches) -> String {
    let levels = std::iter::successors(matches.subcommand(), |(_, deeper)| deeper.subcommand());
    levels.map(|(name, _)| name).collect::<Vec<_>>().join(" ")
}
