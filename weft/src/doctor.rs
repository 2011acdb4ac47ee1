//! `weft doctor` on a host whose daemon does not answer.

use std::path::PathBuf;

use weft_cli::{
    args::FormatArgs,
    commands::{Context, doctor::print},
    error::CliError,
};
use weft_client::Connection;
use weft_daemon::settings;
use weft_worker::diagnostics::doctor::gather::{self, Query};
use weft_worker::diagnostics::doctor::{Facts, examine};
use weft_worker::{api::doctor_finding, diagnostics::doctor::facts::Policy};

/// Checks this host without a daemon. The connection error has already been printed.
pub fn offline(
    connection: &Connection,
    args: &FormatArgs,
    context: &mut Context<'_>,
) -> Result<(), CliError> {
    let query = query(connection)?;
    let facts = Facts { host: gather::host(&query), daemon: None };
    let findings: Vec<_> = examine(&facts).iter().map(doctor_finding).collect();
    print(&findings, args, context)
}

/// Takes the run directory from the daemon's socket and everything else from the configuration
/// file.
fn query(connection: &Connection) -> Result<Query, CliError> {
    let refused = |error: anyhow::Error| CliError::refused("doctor", format!("{error:#}"));
    let outline = settings::file_settings().map_err(refused)?;
    let socket = connection.host.strip_prefix("unix://").map(PathBuf::from);
    let run_dir = socket.and_then(|socket| Some(socket.parent()?.to_owned()));
    let wireguard = match weft_overlay::kernel::wireguard_available() {
        Ok(()) => "kernel (this kernel has WireGuard)".to_owned(),
        Err(error) => format!("userspace ({error})"),
    };
    Ok(Query {
        // Another socket belongs to another daemon with an unknown state directory.
        state_dir: run_dir
            .as_ref()
            .is_none_or(|dir| *dir == outline.run_dir)
            .then_some(outline.state_dir),
        run_dir: run_dir.unwrap_or(outline.run_dir),
        policy: Policy {
            nftables: outline.nftables,
            ip_forward: outline.ip_forward,
            forward_all: outline.forward_all,
        },
        wireguard,
        ports: vec![("tcp", outline.listen.port(), "managers and nodes")],
    })
}
