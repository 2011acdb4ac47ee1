//! Weft as a network plugin of other container runtimes. Each plugin translates its protocol to
//! calls of the attachment API.

#![forbid(unsafe_code)]

mod cni;
mod daemon;
mod docker;
mod netavark;
mod program;

use weft_client::{
    args::{Connection, plugin::PluginCommand},
    error::CliError,
};

/// Runs or installs a plugin.
pub async fn run(connection: &Connection, command: &PluginCommand) -> Result<(), CliError> {
    match command {
        PluginCommand::Cni(flag) => match &flag.install {
            Some(directory) => program::install(directory, "cni", connection),
            None => program::finish(cni::run(connection).await),
        },
        PluginCommand::Netavark(args) => match &args.flag.install {
            Some(directory) => program::install(directory, "netavark", connection),
            None => program::finish(netavark::run(connection, args).await),
        },
        PluginCommand::Docker(args) => docker::serve(connection, args).await,
    }
}

/// Maximum size of a request in bytes.
const REQUEST_MAX: usize = 4 << 20;

/// Returns an error with its hint, for protocols that have one field for both.
fn message(error: &CliError) -> String {
    error.hint().map_or_else(|| error.to_string(), |hint| format!("{error} (hint: {hint})"))
}

/// Returns the error for a container with published ports.
fn no_ports() -> CliError {
    CliError::unsupported("weft", "published ports")
        .or_hint("publish them on a bridge network of the container's runtime")
}
