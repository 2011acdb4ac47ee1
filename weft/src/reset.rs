//! `weft system reset`.

use std::path::{Path, PathBuf};

use weft_cli::{
    args::system::SystemResetArgs,
    commands::{Context, terminal},
    error::CliError,
};
use weft_client::{Client, Connection, DEFAULT_HOST};
use weft_daemon::{args::DaemonArgs, reset::Installed};
use weft_docker_types::text::escape::one_line;
use weft_proto::v1;
use weft_worker::reset::Containers;

const WHAT: &str = "system reset";

/// Removes Weft from this host. Does not need a running daemon.
pub async fn reset(
    connection: &Connection,
    args: &SystemResetArgs,
    context: &mut Context<'_>,
) -> Result<(), CliError> {
    if !nix::unistd::geteuid().is_root() {
        return Err(
            CliError::refused(WHAT, "requires root privileges").or_hint("sudo weft system reset")
        );
    }
    let refused = |error: anyhow::Error| CliError::refused(WHAT, format!("{error:#}"));
    let wanted = DaemonArgs {
        state_dir: args.state_dir.clone(),
        run_dir: run_dir(connection)?,
        ..DaemonArgs::default()
    };
    let host = &connection.host;
    let parse = |words: &[_]| {
        crate::daemon::args(&weft_cli::parse::read(words, weft_daemon::args::add_to).ok()?)
    };
    let Some(node) = Installed::find(wanted, parse).await.map_err(refused)? else {
        let why = format!("cannot determine the state directory of the daemon at {host}");
        return Err(CliError::refused(WHAT, why).or_hint("specify it with --state-dir DIR"));
    };
    if let Some(asked) = args.state_dir.as_deref().filter(|asked| !node.has_state_in(asked)) {
        let (used, asked) = (node.state_dir.display(), asked.display());
        let why = format!("the daemon at {host} has its state in {used}, not in {asked}");
        return Err(CliError::refused(WHAT, why)
            .or_hint("select the socket of the other daemon with -H, or omit --state-dir"));
    }
    if !args.force && !terminal::confirm(context, &warning(&node, args.keep_state))? {
        return Ok(());
    }
    let containers = if args.keep_state { Containers::Keep } else { Containers::Remove };
    let member = containers == Containers::Remove && node.is_member();
    let listed = member && !(node.is_running() && leave(connection, context).await?);
    let left = node.remove(containers).await.map_err(refused)?;
    if listed {
        context.line(
            "The cluster still lists this node; remove it on a manager: weft node rm --force NODE",
        )?;
    }
    for directory in &left.directories {
        let directory = one_line(&directory.display().to_string());
        context.line(&format!("{directory} contains other files and was not removed."))?;
    }
    if let Some(unit) = &left.unit {
        context.line(&format!("The daemon is stopped; start it with: systemctl start {unit}"))?;
    }
    Ok(())
}

/// Returns the run directory of the daemon selected by its socket, or `None` for the default one.
fn run_dir(connection: &Connection) -> Result<Option<PathBuf>, CliError> {
    if connection.host == DEFAULT_HOST {
        return Ok(None);
    }
    let socket = connection.host.strip_prefix("unix://").map(Path::new);
    let directory = socket.and_then(Path::parent).map(Path::to_owned);
    let elsewhere = || CliError::usage("--host", "run the reset on the host itself");
    directory.map(Some).ok_or_else(elsewhere)
}

fn warning(node: &Installed, keep_state: bool) -> String {
    let mut lines = vec![
        "WARNING! This will stop the daemon and all containers of this host, and remove:"
            .to_owned(),
        "  - its networks, firewall rules and routes in the kernel".to_owned(),
    ];
    if !keep_state {
        let state_dir = one_line(&node.state_dir.display().to_string());
        lines.push("  - all containers with their files and logs".to_owned());
        lines.push("  - all volumes with their data".to_owned());
        lines.push(format!("  - the state of the node in {state_dir}"));
        if node.is_member() {
            lines.push("  - the node from its cluster".to_owned());
        }
    }
    lines.join("\n")
}

/// Removes the node from its cluster, so that its addresses are released; returns whether it
/// succeeded.
async fn leave(connection: &Connection, context: &mut Context<'_>) -> Result<bool, CliError> {
    let client = match Client::connect(connection).await {
        Ok(client) => client,
        Err(error) => {
            CliError::from(error).report(context.err);
            return Ok(false);
        }
    };
    match client.cluster().leave(v1::LeaveRequest { force: true, ..Default::default() }).await {
        Ok(left) => Ok(left.into_inner().warnings.is_empty()),
        Err(status) => {
            CliError::from(client.refused("cluster leave", &status)).report(context.err);
            Ok(false)
        }
    }
}
