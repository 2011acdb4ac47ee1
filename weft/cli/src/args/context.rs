//! `weft context ...`

use clap::Subcommand;

use super::FormatArgs;

/// The context without saved settings.
pub const DEFAULT: &str = "default";

#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// Accept an invitation of weft user add, and use its cluster
    Join { name: String, token: String },
    /// Save a connection under a name
    Create {
        name: String,
        /// The daemon: host=ssh://USER@HOST, or host=tcp://HOST:PORT,ca=FILE,cert=FILE,key=FILE
        #[arg(long, visible_alias = "docker")]
        endpoint: String,
        /// Description of the context
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
    },
    /// Change a context, or let it take over a host that was set up anew
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
    Update {
        name: String,
        /// Belong to the cluster that the context's host is in now
        #[arg(long, group = "change")]
        adopt: bool,
        /// Another daemon of the same cluster, as for create
        #[arg(long, visible_alias = "docker", group = "change")]
        endpoint: Option<String>,
        /// Description of the context
        #[arg(long, value_name = "TEXT", group = "change")]
        description: Option<String>,
    },
    /// List contexts
    #[command(visible_alias = "list")]
    Ls {
        /// Only display names
        #[arg(short, long)]
        quiet: bool,
        #[command(flatten)]
        format: FormatArgs,
    },
    /// Display detailed information on contexts [default: the current one]
    Inspect {
        #[arg(value_name = "CONTEXT")]
        names: Vec<String>,
        #[command(flatten)]
        format: FormatArgs,
    },
    /// Set the current context
    Use { name: String },
    /// Print the name of the current context
    Show,
    /// Remove one or more contexts
    #[command(visible_alias = "remove")]
    Rm {
        /// Remove the current context, too
        #[arg(short, long)]
        force: bool,
        #[arg(required = true, value_name = "CONTEXT")]
        names: Vec<String>,
    },
}
