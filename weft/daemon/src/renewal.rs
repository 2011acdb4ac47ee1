//! Renews the node's certificate before it expires.

use std::{
    sync::{Arc, Weak},
    time::{Duration, SystemTime},
};

use anyhow::Context as _;
use tonic::Status;
use weft_identity::{
    HostPort, Identity, LiveIdentity, NodeKey, anonymous_channel, channel, renew_at,
};
use weft_manager::{ca::sign_own, manager::Manager};
use weft_proto::{
    convert::status::is_not_member,
    v1::{
        RenewCertificateRequest, RenewCertificateResponse, RenewExpiredCertificateRequest,
        join_service_client::JoinServiceClient,
    },
};

use super::{
    membership::MembershipStore,
    node::{Joined, Node},
};

/// Timeout for a manager's response.
const DEADLINE: Duration = Duration::from_secs(10);
/// Maximum sleep between checks of the wall clock. A single long sleep would be wrong after a
/// suspend or a clock change, because timers do not follow the wall clock.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// Renews the certificate at a random time in the second half of its validity period.
pub async fn run(node: Weak<Node>, joined: Arc<Joined>) {
    loop {
        wait_until_due(&joined.identity).await;
        let Some(node) = node.upgrade() else { return };
        let renewed = renew(&node, &joined).await;
        drop(node);
        if let Err(error) = renewed {
            tracing::warn!(
                error = format!("{error:#}"),
                "failed to renew the certificate; retrying"
            );
        }
        // While this host's clock is wrong, the new certificate is due as well.
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Waits until the current certificate is due for renewal, even if it is replaced meanwhile.
async fn wait_until_due(identity: &LiveIdentity) {
    let mut changes = identity.changes();
    loop {
        changes.mark_unchanged();
        let subject = identity.subject();
        let at = renew_at(subject.not_before, subject.not_after, rand::random_range(0.0..1.0));
        loop {
            let wait = at.duration_since(SystemTime::now()).unwrap_or_default();
            // A certificate that is not valid yet was signed while a clock was ahead.
            if wait.is_zero() || SystemTime::now() < subject.not_before {
                return;
            }
            tokio::select! {
                () = tokio::time::sleep(wait.min(LOOK_EVERY)) => {}
                // The certificate was renewed for another reason.
                _ = changes.changed() => break,
            }
        }
    }
}

/// Requests a certificate for the node's current role. An expired certificate is sent as data, and
/// its key proves the identity. Managers with an expired certificate first sign their own.
pub async fn renew(node: &Arc<Node>, joined: &Arc<Joined>) -> anyhow::Result<()> {
    let present = joined.identity.current();
    let expired = !present.subject().is_valid_at(SystemTime::now());
    if expired && let Some(manager) = node.manager() {
        match renew_own(node.membership(), &manager, &joined.identity) {
            Ok(()) => return Ok(()),
            // This manager may have been removed or demoted, which the others know.
            Err(error) => tracing::warn!(
                error = format!("{error:#}"),
                "failed to renew the expired certificate locally; asking other managers"
            ),
        }
    }
    let key = if expired { NodeKey::from_pem(&present.key_pem()) } else { NodeKey::generate() };
    let key = key.context("failed to generate a key")?;
    let csr = key.csr_der().context("failed to generate a key")?;
    let mut last = anyhow::anyhow!("no manager address is known");
    for manager in node.known_managers() {
        let address: HostPort = manager.to_string().parse().context("invalid manager address")?;
        let asked = request(&joined.identity, &address, csr.clone(), expired);
        match tokio::time::timeout(DEADLINE, asked).await {
            Ok(Ok(response)) => return accept(node, joined, &key, &response),
            Ok(Err(status)) => {
                if is_not_member(&status) {
                    node.worker().was_removed();
                }
                last = anyhow::anyhow!("manager {manager}: {}", status.message());
            }
            Err(_) => last = anyhow::anyhow!("manager {manager} does not answer"),
        }
    }
    Err(last)
}

/// Lets a manager that starts with an expired certificate sign a new one itself. If all managers
/// were down for too long, no other could.
pub fn renew_expired(membership: &MembershipStore, manager: &Manager, identity: &LiveIdentity) {
    if identity.subject().is_valid_at(SystemTime::now()) {
        return;
    }
    if let Err(error) = renew_own(membership, manager, identity) {
        tracing::warn!(
            error = format!("{error:#}"),
            "failed to renew the expired certificate at startup"
        );
    }
}

fn renew_own(
    membership: &MembershipStore,
    manager: &Manager,
    identity: &LiveIdentity,
) -> anyhow::Result<()> {
    let next = sign_own(&manager.view(), &identity.current(), SystemTime::now())?;
    save(membership, identity, next)?;
    tracing::info!("renewed the expired certificate of this manager locally");
    Ok(())
}

async fn request(
    identity: &LiveIdentity,
    address: &HostPort,
    csr: Vec<u8>,
    expired: bool,
) -> Result<RenewCertificateResponse, Status> {
    let response = if expired {
        let certificate = identity.current().certificate_der().to_vec();
        let mut client = JoinServiceClient::new(anonymous_channel(identity, address));
        client.renew_expired_certificate(RenewExpiredCertificateRequest { csr, certificate }).await
    } else {
        let mut client = JoinServiceClient::new(channel(identity, address));
        client.renew_certificate(RenewCertificateRequest { csr }).await
    };
    response.map(tonic::Response::into_inner)
}

fn accept(
    node: &Node,
    joined: &Joined,
    key: &NodeKey,
    response: &RenewCertificateResponse,
) -> anyhow::Result<()> {
    let identity =
        Identity::from_pem(&response.certificate, &key.pem(), &response.root_certificate)
            .context("the new certificate is invalid")?;
    let may_vote =
        node.manager().is_some() && joined.identity.subject().is_valid_at(SystemTime::now());
    anyhow::ensure!(
        !may_vote || identity.subject().role == weft_identity::Role::Manager,
        "this node needs the certificate of a manager until its vote is removed"
    );
    save(node.membership(), &joined.identity, identity)
}

pub(super) fn save(
    membership: &MembershipStore,
    live: &LiveIdentity,
    identity: Identity,
) -> anyhow::Result<()> {
    membership.save_identity(&identity).context("failed to save the new certificate")?;
    live.replace(identity).context("the new certificate belongs to another node")
}
