//! The list of the commands that are about the host of their context. All others follow the managers.

use super::{
    Command,
    cluster::ClusterCommand,
    compose::ComposeCommand,
    container::{ContainerCommand, Verb},
    fault::FaultCommand,
    image::ImageCommand,
    network::NetworkCommand,
    node::NodeCommand,
    runtime::RuntimeVerb,
    system::SystemCommand,
    target::OWN,
    volume::VolumeCommand,
};

/// What a command is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Any manager gives it the same meaning.
    Cluster,
    /// Objects of the cluster, or of the host. Without the host, only the former are found.
    Both,
    /// The host, and no other.
    Host,
    /// The host, also while it is in no cluster.
    Daemon,
    /// Like `Daemon`, and the context goes to the cluster that the host enters.
    Membership,
}

impl Scope {
    /// `node` is the value of `--node`.
    pub fn of(command: &Command, node: Option<&str>, argv: &[std::ffi::OsString]) -> Self {
        // Nodes are named in arguments, flags and filters, and `self` would be another manager.
        let names_own =
            argv.iter().any(|word| word.to_string_lossy().rsplit(['=', ':']).next() == Some(OWN));
        match (of_command(command), node) {
            (Self::Host | Self::Both | Self::Cluster, _) if names_own => Self::Host,
            (Self::Host, Some(_)) if !matches!(command, Command::Node(_)) => Self::Cluster,
            (scope, _) => scope,
        }
    }
}

fn of_command(command: &Command) -> Scope {
    use ClusterCommand::{Init, Join, Leave, Reconnect, Restore, Unlock};
    match command {
        Command::Cluster(Init(_) | Join(_) | Leave(_) | Restore(_)) => Scope::Membership,

        Command::Cluster(Reconnect { .. } | Unlock)
        | Command::System(SystemCommand::Info(_) | SystemCommand::Reset(_))
        | Command::Doctor(_)
        | Command::Info(_)
        | Command::Version(_) => Scope::Daemon,

        Command::Verb(verb) | Command::Container(ContainerCommand::Verb(verb)) => match verb {
            Verb::Exec(_)
            | Verb::Logs(_)
            | Verb::Stop(_)
            | Verb::Kill(_)
            | Verb::Runtime(RuntimeVerb::Cp(_)) => Scope::Both,
            _ => Scope::Host,
        },
        Command::Compose(args)
            if matches!(
                args.command,
                ComposeCommand::Up { .. }
                    | ComposeCommand::Create(_)
                    | ComposeCommand::Scale { .. }
                    | ComposeCommand::Run { .. }
            ) =>
        {
            Scope::Both
        }
        Command::Volume(
            VolumeCommand::Ls(_) | VolumeCommand::Backup(_) | VolumeCommand::Restore(_),
        )
        | Command::Network(
            NetworkCommand::Create(_)
            | NetworkCommand::Ls(_)
            | NetworkCommand::Inspect(_)
            | NetworkCommand::Rm(_)
            | NetworkCommand::Prune(_),
        )
        | Command::Container(ContainerCommand::Inspect(_))
        | Command::Image(ImageCommand::Send(_))
        | Command::System(SystemCommand::Events(_))
        | Command::Capture(_)
        | Command::Events(_)
        | Command::Inspect(_)
        | Command::Login(_)
        | Command::PortForward(_)
        | Command::Trace(_) => Scope::Both,

        Command::Node(command) if names_own_node(command) => Scope::Host,
        Command::Top(args) if args.container.is_some() => Scope::Host,
        Command::Fault(FaultCommand::Rm(args)) if args.local => Scope::Host,
        Command::Volume(
            VolumeCommand::Create(_)
            | VolumeCommand::Inspect(_)
            | VolumeCommand::Rm(_)
            | VolumeCommand::Prune(_),
        )
        | Command::Fault(FaultCommand::Ls { local: true, .. })
        | Command::Attach(_)
        | Command::Container(_)
        | Command::Detach(_)
        | Command::Image(_)
        | Command::Images(_)
        | Command::ImageVerb(_)
        | Command::Network(_)
        | Command::P2p(_)
        | Command::Plugin(_)
        | Command::Ps(_)
        | Command::Rmi(_)
        | Command::System(_) => Scope::Host,

        _ => Scope::Cluster,
    }
}

/// Returns whether `self` is the default of a command that names no node.
fn names_own_node(command: &NodeCommand) -> bool {
    match command {
        NodeCommand::Ps(args) => args.nodes.is_empty() || args.nodes == [OWN],
        NodeCommand::Links(args) => !args.all && args.node == OWN,
        _ => false,
    }
}
