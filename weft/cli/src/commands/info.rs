//! `weft info` and `weft version`.

use serde_json::Value;
use weft_client::{Client, once};
use weft_docker_types::{
    json::{
        info::{self, Info},
        version,
    },
    text::escape::one_line,
};
use weft_proto::v1;

use super::Context;
use crate::{
    args::FormatArgs,
    error::{CliError, Result},
    output::list,
};

const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(super) async fn get(client: &Client, what: &str) -> Result<v1::InfoResponse> {
    // Not retried: the node answers for itself, even without a leader.
    Ok(once!(client, what, cluster.info(v1::InfoRequest {}))?)
}

pub async fn info(client: &Client, args: &FormatArgs, context: &mut Context<'_>) -> Result {
    let info = get(client, "info").await?;
    match args.format.as_deref() {
        None => {
            context.out.write_all(info::text(&info).as_bytes())?;
            Ok(())
        }
        Some(format) => formatted(&Info::new(info).into(), format, context),
    }
}

/// Prints a value as one line of JSON, or with a template.
fn formatted(value: &Value, format: &str, context: &mut Context<'_>) -> Result {
    if format.trim() == "json" {
        return context.line(&value.to_string());
    }
    let text = list::apply(&list::compile(format)?, value)?;
    context.line(&text)
}

pub async fn version(client: &Client, args: &FormatArgs, context: &mut Context<'_>) -> Result {
    let info = get(client, "version").await?;
    print_version(args, Some(&info), context)
}

/// Prints only the client version if there is no daemon. Fails like Docker; the connection error
/// has already been printed.
pub fn client_version(args: &FormatArgs, context: &mut Context<'_>) -> Result {
    print_version(args, None, context)?;
    Err(CliError::Exit(crate::error::EXIT_DAEMON))
}

fn print_version(
    args: &FormatArgs,
    server: Option<&v1::InfoResponse>,
    context: &mut Context<'_>,
) -> Result {
    let (os, arch) = (std::env::consts::OS, std::env::consts::ARCH);
    if let Some(format) = args.format.as_deref() {
        let client = version::Client { version: VERSION, os, arch };
        let server = server.map(|info| version::Server {
            version: info.version.clone(),
            kernel_version: info.kernel_version.clone(),
        });
        return formatted(&version::Versions { client, server }.into(), format, context);
    }
    context.line(&format!("Client:\n Version: {VERSION}\n OS/Arch: {os}/{arch}"))?;
    if let Some(info) = server {
        let (version, kernel) = (one_line(&info.version), one_line(&info.kernel_version));
        context.line(&format!("\nServer:\n Version: {version}\n Kernel Version: {kernel}"))?;
    }
    Ok(())
}
