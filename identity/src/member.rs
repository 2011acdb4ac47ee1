//! Connections from a manager to any other node, including workers.
//!
//! Workers listen on the cluster's port like managers, with their own certificates. The manager
//! always knows which node it calls, so the certificate must belong to that node.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, Error};
use thiserror::Error as ThisError;
use tonic::transport::Channel;

use super::checked::ServerCheck;
use super::config::{client, finish};
use super::connect::channel_of;
use super::live::LiveIdentity;
use super::peer::{Peer, Role};
use super::{address::HostPort, trust::refuse};

/// Returns a channel to the node `node_id` of the same cluster, in any role, with the node's own
/// certificate.
pub fn member_channel(live: &LiveIdentity, address: &HostPort, node_id: &str) -> Channel {
    channel_of(live, member_client_config(live, node_id), address)
}

/// Returns the client configuration for calls to another node.
pub fn member_client_config(live: &LiveIdentity, node_id: &str) -> Arc<ClientConfig> {
    let verifier = MemberVerifier { live: live.clone(), node_id: node_id.to_owned() };
    finish(client(live.clock(), verifier).with_client_cert_resolver(Arc::new(live.clone())))
}

/// Error for a valid certificate that does not belong to the expected node.
#[derive(Debug, Clone, PartialEq, Eq, ThisError)]
#[error("the server is {found} ({role}) of cluster {cluster}, not node {wanted}")]
struct OtherMember {
    wanted: String,
    found: String,
    role: Role,
    cluster: String,
}

/// Accepts a certificate of the expected node, signed by a trusted root.
#[derive(Debug)]
struct MemberVerifier {
    live: LiveIdentity,
    node_id: String,
}

impl ServerCheck for MemberVerifier {
    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let chain: Vec<_> = std::iter::once(leaf).chain(rest).cloned().collect();
        let now = UNIX_EPOCH + Duration::from_secs(now.as_secs());
        self.live.trust().check_own(&chain, now).map_err(refuse)?;
        let peer = Peer::from_der(leaf).map_err(refuse)?;
        let ours = self.live.subject().cluster_id;
        let is_node = matches!(peer.role, Role::Manager | Role::Worker);
        if is_node && peer.node_id == self.node_id && peer.cluster_id == ours {
            return Ok(());
        }
        let Peer { node_id: found, role, cluster_id: cluster, .. } = peer;
        Err(refuse(OtherMember { wanted: self.node_id.clone(), found, role, cluster }))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::super::config::server_config;
    use super::super::identity::Identity;
    use super::super::testing::TestCa;
    use super::*;

    /// Returns whether a manager that expects node `wanted` accepts this server.
    async fn accepts(manager: &LiveIdentity, server: Identity, wanted: &str) -> bool {
        let (near, far) = tokio::io::duplex(1 << 16);
        let acceptor = TlsAcceptor::from(server_config(&LiveIdentity::new(server)));
        let serving = async {
            let mut stream = acceptor.accept(near).await?;
            stream.write_all(b"!").await
        };
        let calling = async {
            let name = ServerName::try_from("weft-manager").unwrap();
            let connector = TlsConnector::from(member_client_config(manager, wanted));
            connector.connect(name, far).await?.read_u8().await
        };
        let (_, heard) = tokio::join!(serving, calling);
        heard.is_ok()
    }

    #[tokio::test]
    async fn only_the_expected_node_is_accepted_in_any_role() {
        let (ours, other) = (TestCa::new("c1"), TestCa::new("c1"));
        let manager = LiveIdentity::new(ours.manager("m1"));
        let roots = &ours.root_pem;
        let table = [
            (ours.worker("w1"), true),
            (ours.manager("w1"), true),
            (ours.worker("w2"), false),
            (ours.issue(Role::Client, "w1", "c1", roots), false),
            (ours.issue(Role::Worker, "w1", "c2", roots), false),
            (other.worker("w1"), false),
        ];
        for (server, expected) in table {
            let subject = server.subject().clone();
            assert_eq!(accepts(&manager, server, "w1").await, expected, "{subject:?}");
        }
    }
}
