//! Connections from a manager to any other node, including workers.
//!
//! Workers listen on the cluster's port like managers, with their own certificates. The manager
//! always knows which node it calls, so the certificate must belong to that node.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use rustls::ClientConfig;
use thiserror::Error;
use tokio_rustls::TlsConnector;
use tonic::transport::Channel;

use super::checked::ServerCheck;
use super::config::{client, finish};
use super::connect::{KEEPALIVE, dialing, endpoint};
use super::detour::Detours;
use super::live::LiveIdentity;
use super::peer::{Peer, Role};
use super::{address::HostPort, trust::refuse};

/// Returns a channel to the node `node_id` of the same cluster, in any role, with the node's own
/// certificate.
pub fn member_channel(live: &LiveIdentity, address: &HostPort, node_id: &str) -> Channel {
    member_channel_with(live, address, node_id, Detours::default)
}

/// Like [`member_channel`]; each connection also tries the ways that `detours` returns then.
pub fn member_channel_with(
    live: &LiveIdentity,
    address: &HostPort,
    node_id: &str,
    detours: impl Fn() -> Detours + Clone + Send + 'static,
) -> Channel {
    let connector = TlsConnector::from(member_client_config(live, node_id));
    let (address, live) = (address.clone(), live.clone());
    dialing(&endpoint(&address, KEEPALIVE), move || {
        let (connector, address, live) = (connector.clone(), address.clone(), live.clone());
        let detours = detours();
        async move { detours.dial(&connector, &address, &live).await }
    })
}

/// Returns the client configuration for calls to another node.
pub fn member_client_config(live: &LiveIdentity, node_id: &str) -> Arc<ClientConfig> {
    let verifier = only_node(live.clone(), node_id.to_owned());
    finish(client(live.clock(), verifier).with_client_cert_resolver(Arc::new(live.clone())))
}

/// Error for a valid certificate that does not belong to the expected node.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("the server is {found} ({role}) of cluster {cluster}, not node {wanted}")]
struct OtherMember {
    wanted: String,
    found: String,
    role: Role,
    cluster: String,
}

/// Accepts a certificate of the expected node, signed by a trusted root.
fn only_node(live: LiveIdentity, wanted: String) -> Box<ServerCheck> {
    Box::new(move |leaf, rest, _, now| {
        let chain: Vec<_> = std::iter::once(leaf).chain(rest).cloned().collect();
        let now = UNIX_EPOCH + Duration::from_secs(now.as_secs());
        live.trust().check_own(&chain, now).map_err(refuse)?;
        let peer = Peer::from_der(leaf).map_err(refuse)?;
        let is_node = matches!(peer.role, Role::Manager | Role::Worker);
        if is_node && peer.node_id == wanted && peer.cluster_id == live.subject().cluster_id {
            return Ok(());
        }
        let Peer { node_id: found, role, cluster_id: cluster, .. } = peer;
        Err(refuse(OtherMember { wanted: wanted.clone(), found, role, cluster }))
    })
}
