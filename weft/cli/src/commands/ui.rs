//! `weft ui`: serves the web page on this machine, with the rights of the current connection.

use std::{env, net::Ipv4Addr, process::Stdio, sync::Arc};

use tokio::{net::TcpListener, process::Command};
use weft_client::{Client, call};
use weft_proto::v1;
use weft_web::{Audience, Web, http::serve};

use super::{Context, input::Signals, notices::warn};
use crate::{
    args::UiArgs,
    error::{CliError, Result},
};

/// With a usual port, bookmarks work, and so do the links that users send each other.
const PORT: u16 = 9325;

pub(super) async fn run(client: &Client, args: &UiArgs, context: &mut Context<'_>) -> Result {
    // A worker, or a node without a cluster, refuses this with a hint.
    call!(client, "ui", nodes.list(v1::ListNodesRequest { page_size: 1, ..Default::default() }))?;
    let listener = listen(args.port).await?;
    let address = listener.local_addr()?;
    let mut signals = Signals::terminating(false)?;
    // Only Linux tells which user has made a connection.
    let secret = if std::path::Path::new("/proc/net/tcp").exists() {
        String::new()
    } else {
        weft_client::request_id() + "/"
    };
    let url = format!("http://{address}/{secret}");
    context.line(&url)?;
    context.out.flush()?;
    writeln!(context.err, "Serving the page to this user until Ctrl-C")?;
    if let Some(browser) = browser().filter(|_| !args.no_open) {
        let mut command = Command::new(&browser);
        command.arg(&url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        // In this process's group, Ctrl-C would also close the browser.
        if let Err(error) = command.process_group(0).spawn() {
            warn(
                &format!("cannot run {browser}: {}; open the address yourself", error.kind()),
                context,
            )?;
        }
    }
    tokio::select! {
        () = serve(listener, Arc::new(Web::new(client.clone(), address, Audience::Owner).behind(secret))) => {}
        _ = signals.next() => {}
    }
    Ok(())
}

async fn listen(port: Option<u16>) -> Result<TcpListener> {
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let wanted = port.unwrap_or(PORT);
    let bound = match bind(wanted).await {
        Err(_) if port.is_none() => bind(0).await,
        bound => bound,
    };
    bound.map_err(|error| {
        CliError::refused("ui", format!("cannot listen on 127.0.0.1:{wanted}: {}", error.kind()))
            .or_hint("give another --port, or 0 for a free one")
    })
}

/// Returns the program that opens an address, unless there is no desktop.
fn browser() -> Option<String> {
    if cfg!(target_os = "macos") {
        return Some("open".to_owned());
    }
    let set = |name| env::var(name).ok().filter(|value| !value.is_empty());
    let desktop = set("DISPLAY").or_else(|| set("WAYLAND_DISPLAY"));
    desktop.map(|_| "xdg-open".to_owned()).or_else(|| set("BROWSER"))
}
