//! Status of the session, for the rest of the worker.

use std::net::{IpAddr, SocketAddr};

use tokio::time::Instant;
use weft_model::spec::Role;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionStatus {
    pub manager: Option<SocketAddr>,
    /// Reason why there is no session, if so.
    pub error: String,
    pub managers: Vec<SocketAddr>,
    /// Desired role of this node.
    pub role: Option<Role>,
    /// Whether a manager reported that this node was removed from the cluster.
    pub removed: bool,
    /// Whether this host has a copy of another node's state directory.
    pub copy: bool,
    /// Whether the last session was refused because another node has this one's address.
    pub address_taken: bool,
    /// Whether this node is a locked manager, which has no access to its certificate.
    pub locked: bool,
    /// Source address of this node's connections, as seen by the manager of the last session.
    pub seen_from: Option<IpAddr>,
    /// Time since which there has been no session, after the first attempt.
    pub lost: Option<Instant>,
}
