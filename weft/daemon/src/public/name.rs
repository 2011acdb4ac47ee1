//! A public address that the user has given as a name.

use std::{
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use tonic::Status;
use weft_identity::HostPort;
use weft_worker::host::facts;

use super::{announce, reflect::keeps_majority};
use crate::{
    addresses,
    node::{Joined, Node},
    refusal::{failed, invalid},
};

const INTERVAL: Duration = Duration::from_secs(10);

pub struct PublicName(Option<String>);

impl PublicName {
    /// Replaces a name in the text of `--public-addr` by its address.
    pub async fn take(text: &mut String) -> Result<Self, Status> {
        let (with_port, links) =
            (text.parse::<HostPort>().ok(), facts::addresses().unwrap_or_default());
        let name = with_port.clone().or_else(|| format!("{text}:1").parse().ok());
        let is_name = |it: &HostPort| {
            it.socket_addr().is_none() && links.iter().all(|(link, _)| link != it.host())
        };
        let Some(name) = name.filter(is_name) else { return Ok(Self(None)) };
        let found = usable(&name).await.into_iter().min_by_key(SocketAddr::is_ipv6).ok_or_else(|| {
            invalid(
                format!("invalid --public-addr {text:?}: not an address, or a name for one that other nodes can reach"),
                &format!("check the name: getent hosts {}", name.host()),
            )
        })?;
        *text = if with_port.is_some() { found.to_string() } else { found.ip().to_string() };
        Ok(Self(Some(name.host().to_owned())))
    }

    /// Saves the name, once the node is a member.
    pub fn keep(self, node: &Node) -> Result<(), Status> {
        let Some((name, joined)) = self.0.zip(node.joined()) else { return Ok(()) };
        let saved = node.update_member(&joined, |member| {
            member.public_name = member.public.address.map(|it| format!("{name}:{}", it.port()));
        });
        saved.map_err(|error| failed("failed to save the public name", &error))
    }
}

async fn usable(name: &HostPort) -> Vec<SocketAddr> {
    let mut found = name.resolve().await;
    found.retain(|it| addresses::reachable("", it.ip()).is_ok());
    found.sort();
    found
}

/// Follows each change of the name. Other nodes may have seen a new address before DNS has it.
pub(super) async fn run(node: &Weak<Node>, joined: &Arc<Joined>) {
    let mut before = Vec::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(name) = joined.member().public_name.and_then(|it| it.parse().ok()) else {
            continue;
        };
        let (found, present) = (usable(&name).await, joined.member().announced().address);
        let Some(&next) = found.iter().find(|it| it.is_ipv4() == present.is_ipv4()) else {
            continue;
        };
        let Some(node) = node.upgrade() else { return };
        if found != before && !found.contains(&present) {
            if !keeps_majority(&node, joined, present, next).await {
                continue;
            }
            if let Err(error) = announce(&node, joined, next).await {
                tracing::warn!(%error, "failed to save the public address of this node");
                continue;
            }
        }
        before = found;
    }
}
