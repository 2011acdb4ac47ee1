//! Renewal of a manager's own certificate after it has expired.
//!
//! If all machines of a cluster were off for longer than certificates are valid, no manager has a
//! valid one, so none can renew the others'. But every manager has the authority's key and the list
//! of members in its replicated state.
//!
//! The new certificate is backdated to the last log entry that the manager has applied. Other
//! managers accept a certificate from a node that is missing in their state only if it is newer
//! than the state. If the node was removed meanwhile, its certificate is older than the entry that
//! removed it, so every manager with that entry refuses it.

use std::time::SystemTime;

use thiserror::Error;
use weft_identity::{Identity, IssuedError, Peer, issued_by};
use weft_model::{State, spec::Role};

use super::{
    Authority, AuthorityError, MAX_VALIDITY, Subject, authority::IdentityIssueError, valid_roots,
};
use crate::clock::system_time;

/// Reasons why a manager cannot renew its own certificate.
#[derive(Debug, Error)]
pub enum OwnError {
    /// This manager has not been added to the cluster yet.
    #[error("the replicated state has no cluster yet")]
    NoCluster,
    #[error("the expired certificate was not issued by this cluster")]
    Certificate(#[from] IssuedError),
    /// The node was removed or demoted, according to its own state.
    #[error("node {node} is not a manager of this cluster")]
    NotManager {
        /// Node ID, as in the certificate.
        node: String,
    },
    #[error("cannot load the cluster's certificate authority")]
    Authority(#[from] AuthorityError),
    #[error("cannot sign the certificate")]
    Issue(#[from] IdentityIssueError),
}

/// Issues the next identity of the manager with the identity `expired`, if it is still a manager
/// according to `state`.
pub fn sign_own(state: &State, expired: &Identity, now: SystemTime) -> Result<Identity, OwnError> {
    let cluster = state.cluster().ok_or(OwnError::NoCluster)?;
    let peer = issued_by(&valid_roots(cluster), expired.certificate_der())?;
    if !is_manager(state, &peer) {
        return Err(OwnError::NotManager { node: peer.node_id });
    }
    let authority = Authority::of(cluster)?;
    let subject = Subject { role: Role::Manager.into(), node_id: peer.node_id };
    // The last entry may be from a clock that was behind by more than any validity.
    let dated = system_time(state.now()).clamp(now - MAX_VALIDITY / 2, now);
    let age = now.duration_since(dated).unwrap_or_default();
    let life = (cluster.spec.certificate_expiry + age).min(MAX_VALIDITY);
    Ok(authority.issue_identity(&subject, life, dated)?)
}

fn is_manager(state: &State, peer: &Peer) -> bool {
    let member = peer.node_id.parse().ok().and_then(|id| state.node(id));
    member.is_some_and(|node| node.spec.role == Role::Manager)
}
