//! `weft cluster ca`: shows and rotates the root certificate.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use weft_client::{Client, call, request_id, text_file};
use weft_docker_types::{protobuf::duration, text::escape::one_line};
use weft_model::credential::Kind;
use weft_proto::v1::{
    Credential, InspectClusterRequest, NodeState, RootRotation, RootRotationNode, RotateRootRequest,
};

use super::Context;
use crate::{
    args::cluster::CaArgs,
    error::{CliError, Result},
};

/// Interval between progress checks.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Number of checks after which a reachable node is reported as pending.
const SLOW: u32 = 40;

pub async fn run(client: &Client, args: &CaArgs, context: &mut Context<'_>) -> Result {
    let inspect = async || call!(client, "cluster ca", cluster.inspect(InspectClusterRequest {}));
    if args.rotate {
        let started = rotate(client, args).await?;
        let mut progress = Progress { quiet: args.quiet, ..Progress::default() };
        progress.start(started.as_ref(), context)?;
        if args.detach {
            return Ok(());
        }
        while let Some(rotation) = inspect().await?.root_rotation {
            progress.show(&rotation, context)?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        for text in [
            "Root certificate rotated",
            "Join tokens have changed: weft cluster join-token worker|manager",
            "Older backups are no longer valid for these nodes; create a new one: weft cluster backup FILE",
        ] {
            progress.line(text, context)?;
        }
        if args.quiet {
            return Ok(());
        }
    }
    let cluster = inspect().await?.cluster.unwrap_or_default();
    context.line(cluster.root_certificate.trim_end())
}

async fn rotate(client: &Client, args: &CaArgs) -> Result<Option<RootRotation>> {
    let request = RotateRootRequest {
        ca_certificate: read("--ca-cert", args.ca_cert.as_ref())?,
        ca_key: read("--ca-key", args.ca_key.as_ref())?,
        cert_expiry: args.cert_expiry.map(duration),
        keep_clients: args.keep_clients,
        request_id: request_id(),
    };
    Ok(call!(client, "cluster ca --rotate", cluster.rotate_root(request))?.root_rotation)
}

fn read(flag: &str, path: Option<&PathBuf>) -> Result<String> {
    let Some(path) = path else { return Ok(String::new()) };
    let what = format!("{flag} {}", path.display());
    let text = text_file::read(path).map_err(|source| CliError::io(&what, source))?;
    match text.trim().is_empty() {
        true => Err(CliError::usage(what, "the file is empty")),
        false => Ok(text),
    }
}

/// Client certificates are also in `clients`.
fn of_users(rotation: &RootRotation) -> impl Iterator<Item = &Credential> {
    rotation.ending.iter().filter(|credential| credential.kind != Kind::Certificate.word())
}

/// Prints progress changes since the last check.
#[derive(Default)]
struct Progress {
    quiet: bool,
    /// The new root certificate.
    root: String,
    printed: BTreeSet<String>,
    checks: u32,
}

impl Progress {
    fn line(&mut self, text: &str, context: &mut Context<'_>) -> Result {
        if !self.quiet && self.printed.insert(text.to_owned()) {
            writeln!(context.err, "{}", one_line(text))?;
        }
        Ok(())
    }

    fn start(&mut self, rotation: Option<&RootRotation>, context: &mut Context<'_>) -> Result {
        let Some(rotation) = rotation else { return Ok(()) };
        self.root.clone_from(&rotation.root_certificate);
        for user in of_users(rotation).filter(|_| !rotation.keep_clients) {
            let text = format!(
                "the {} of {} ends with the rotation: {}",
                user.kind, user.holder, user.renewal
            );
            super::notices::warn(&text, context)?;
        }
        if rotation.clients.is_empty() || rotation.keep_clients {
            return Ok(());
        }
        let text = format!(
            "Client certificates of the old root become invalid after the rotation: {}. Renew them with weft cluster \
             client-cert NAME",
            rotation.clients.join(", ")
        );
        self.line(&text, context)
    }

    fn show(&mut self, rotation: &RootRotation, context: &mut Context<'_>) -> Result {
        self.checks += 1;
        if self.root != rotation.root_certificate {
            self.line("Superseded by another rotation", context)?;
            self.root.clone_from(&rotation.root_certificate);
        }
        let (waiting, what) = match rotation.without_trust.is_empty() {
            true => (&rotation.without_certificate, "have a certificate from the new root"),
            false => (&rotation.without_trust, "trust only the new root"),
        };
        let all = rotation.nodes as usize;
        self.line(&format!("{}/{all} nodes {what}", all.saturating_sub(waiting.len())), context)?;
        for node in waiting {
            if let Some(text) = self.wait_reason(node) {
                self.line(&text, context)?;
            }
        }
        if rotation.keep_clients && waiting.is_empty() {
            for Credential { kind, holder, renewal, revocation, .. } in of_users(rotation) {
                let by_itself = if kind == "login" { "the user's next command, " } else { "" };
                let text = format!(
                    "waiting for the {kind} of {holder}: {by_itself}{renewal}, or {revocation}"
                );
                self.line(&text, context)?;
            }
            for name in &rotation.clients {
                let text = format!(
                    "waiting for client {name}: weft cluster client-cert {name}, or weft cluster client-cert --revoke {name}"
                );
                self.line(&text, context)?;
            }
        }
        Ok(())
    }

    /// Returns the reason for waiting for a node, if it may take long.
    fn wait_reason(&self, node: &RootRotationNode) -> Option<String> {
        let name = &node.hostname;
        match node.state() {
            NodeState::Down | NodeState::Silent => Some(format!(
                "waiting for {name}, which is unreachable: start its daemon, or remove it with weft node rm {name}"
            )),
            NodeState::Ready | NodeState::Unknown | NodeState::Unspecified => (self.checks > SLOW)
                .then(|| format!("waiting for {name}: run weft doctor on that node")),
        }
    }
}
