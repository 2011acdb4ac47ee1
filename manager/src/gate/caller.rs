//! Authentication: what a connection proves, and who the caller is according to the state.

use std::{net::IpAddr, sync::Arc};

use serde::{Deserialize, Serialize};
use tonic::{Code, Status};
use weft_identity::{ConnectionInfo, Peer, UnixConnected};
use weft_model::{
    NodeId, State, Time,
    credential::Validity,
    object::ClientCertificate,
    spec::Role,
    team::{Grant, User},
};
use weft_proto::convert::{
    details::with_reason,
    reason::Reason,
    status::{hinted, not_member},
};

use crate::{ca::authority::BACKDATE, clock::model_time};

/// Credential that a connection has authenticated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Credential {
    /// A connection to the unix socket. The socket's file permissions restrict it to
    /// administrators.
    Local,
    /// A valid certificate signed by the cluster's root.
    Certificate {
        holder: Holder,
        /// Node ID, or the name of a client.
        name: String,
        cluster: String,
        /// Time of signing, in whole seconds.
        issued: Time,
        /// End of the validity.
        expires: Option<Time>,
        /// Serial number in lower-case hexadecimal.
        serial: String,
        /// ID of the root that signed it, if that root was trusted at the time.
        #[serde(default)]
        root: String,
    },
    /// A certificate signed by a replaced root.
    Former {
        holder: Holder,
        /// Node ID, or the name of a client.
        name: String,
    },
    Nothing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Holder {
    Manager,
    Worker,
    Client,
    /// A read-only API client.
    Reader,
    /// The name in the certificate is the ID of a user.
    User,
}

/// Origin of a call; handlers find it in the request's extensions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Credential that the first manager authenticated.
    pub credential: Credential,
    /// Source address; `None` over the unix socket.
    pub source: Option<IpAddr>,
    /// The node that received the call, to which "self" refers.
    pub asked: Option<NodeId>,
    /// Whether that manager cannot reach the leader, so that this one must forward the call.
    #[serde(default)]
    pub detour: bool,
    /// Whether the caller has a grant, according to the manager that forwards the call to a node.
    #[serde(default)]
    pub limited: bool,
}

/// The caller, according to the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// An administrator of this node.
    Local,
    /// A manager, according to both its certificate and the state.
    Manager(NodeId),
    /// Any other member.
    Worker(NodeId),
    /// A removed node that still has resources of the cluster.
    Removed(NodeId),
    /// A client with full access.
    Client(String),
    /// A client with read-only access.
    Reader(String),
    User(Arc<User>),
    Anonymous,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    #[error("this method requires a certificate of the cluster")]
    NoCertificate,
    #[error("the certificate belongs to another cluster")]
    OtherCluster,
    #[error("the user of this certificate was removed or renewed")]
    NoUser,
    #[error("a {caller} may not call {method} over the network")]
    OnlyLocal { caller: &'static str, method: &'static str },
    #[error("node {node} is not a member of this cluster")]
    NotMember {
        /// Node ID, as in the certificate.
        node: String,
    },
    /// The caller has the certificate of a manager, but was demoted or removed.
    #[error("node {node} is not a manager of this cluster")]
    NotManager { node: String },
    #[error("the certificate of client {name} was revoked (serial {serial})")]
    Revoked { name: String, serial: String },
    #[error("the certificate of client {name} is not known since the cluster was recovered")]
    Unlisted { name: String },
    /// The certificate was signed by a replaced root.
    #[error("the certificate of {} {name} was signed by a root certificate that was replaced{}",
        if holder.is_client() { "client" } else { "node" },
        if holder.is_client() { "" } else { "; join again: weft cluster leave --force, then weft cluster join" })]
    FormerRoot {
        holder: Holder,
        /// Node ID, or the name of a client.
        name: String,
    },
    #[error("user {user} lacks the right {right}")]
    NoRight { user: String, right: String },
    #[error("a {caller} may not call {method}")]
    NotAllowed { caller: &'static str, method: &'static str },
}

impl Holder {
    fn is_client(self) -> bool {
        matches!(self, Self::Client | Self::Reader | Self::User)
    }

    fn of(role: weft_identity::Role) -> Self {
        match role {
            weft_identity::Role::Manager => Self::Manager,
            weft_identity::Role::Worker => Self::Worker,
            weft_identity::Role::Client => Self::Client,
            weft_identity::Role::Reader => Self::Reader,
            weft_identity::Role::User => Self::User,
        }
    }
}

impl Caller {
    /// Describes the caller, for messages.
    pub fn word(&self) -> &'static str {
        match self {
            Self::Local => "local administrator",
            Self::Manager(_) => "manager",
            Self::Worker(_) => "worker",
            Self::Removed(_) => "removed node",
            Self::Client(_) => "client",
            Self::User(_) => "user",
            Self::Reader(_) => "read-only client",
            Self::Anonymous => "caller without a certificate",
        }
    }

    pub fn grant(&self) -> Option<&Arc<Grant>> {
        if let Self::User(user) = self { user.grant.as_ref() } else { None }
    }

    pub fn node(&self) -> Option<NodeId> {
        match self {
            Self::Manager(node) | Self::Worker(node) | Self::Removed(node) => Some(*node),
            Self::Local | Self::Client(_) | Self::User(_) | Self::Reader(_) | Self::Anonymous => {
                None
            }
        }
    }
}

impl Credential {
    /// Returns the credential of the request's connection.
    pub(super) fn of(extensions: &http::Extensions) -> Self {
        if extensions.get::<UnixConnected>().is_some() {
            return Self::Local;
        }
        let Some(info) = extensions.get::<ConnectionInfo>() else { return Self::Nothing };
        match &info.peer {
            None => Self::Nothing,
            Some(peer) if info.signer.former => Self::former(peer),
            Some(peer) => Self::of_peer(peer, &info.signer.root),
        }
    }

    pub(super) fn manager(&self) -> Option<NodeId> {
        match self {
            Self::Certificate { holder: Holder::Manager, name, .. } => name.parse().ok(),
            Self::Certificate { .. } | Self::Local | Self::Former { .. } | Self::Nothing => None,
        }
    }

    /// Returns this credential without its date, so that it is not newer than any state.
    pub(super) fn undated(&self) -> Self {
        let mut undated = self.clone();
        if let Self::Certificate { issued, .. } = &mut undated {
            *issued = Time::default();
        }
        undated
    }

    /// Returns the credential for a certificate signed by a replaced root.
    pub(crate) fn former(peer: &Peer) -> Self {
        Self::Former { holder: Holder::of(peer.role), name: peer.node_id.clone() }
    }

    /// Returns the credential for a verified certificate signed by `root`.
    pub fn of_peer(peer: &Peer, root: &str) -> Self {
        Self::Certificate {
            holder: Holder::of(peer.role),
            name: peer.node_id.clone(),
            cluster: peer.cluster_id.clone(),
            issued: model_time(peer.not_before + BACKDATE),
            expires: Some(model_time(peer.not_after)),
            serial: peer.serial.clone(),
            root: root.to_owned(),
        }
    }
}

/// Returns the caller that `credential` stands for. Without a state only the certificate counts: on
/// workers, and on managers that were not added to the cluster yet.
pub(crate) fn judge(
    credential: &Credential,
    own_cluster: Option<&str>,
    state: Option<&State>,
) -> Result<Caller, Denied> {
    let (holder, name, cluster, issued, serial, root) = match credential {
        Credential::Local => return Ok(Caller::Local),
        Credential::Nothing => return Ok(Caller::Anonymous),
        Credential::Former { holder, name } => return former(*holder, name, state),
        Credential::Certificate { holder, name, cluster, issued, serial, root, .. } => {
            (*holder, name, cluster, *issued, serial, root)
        }
    };
    if own_cluster.is_some_and(|own| own != cluster) {
        return Err(Denied::OtherCluster);
    }
    if holder.is_client() {
        // The connection may be older than the end of the rotation. Nodes are exempt, because their
        // connections carry streams that must continue.
        let cluster = state.and_then(State::cluster);
        if cluster.is_some_and(|now| now.former_roots.iter().any(|former| former.id == *root)) {
            return Err(Denied::FormerRoot { holder, name: name.clone() });
        }
        // Without a state, the call is on its way to the leader, or a manager has judged it.
        if let Some(state) = state.filter(|_| holder == Holder::User) {
            let user = state.users().find(|user| user.id == *name).ok_or(Denied::NoUser)?;
            // An old key gets certificates of the next root while a rotation is in progress.
            if state.credential_of(user, state.now()).validity == Validity::Rotated {
                return Err(Denied::FormerRoot { holder, name: user.name.clone() });
            }
            return Ok(Caller::User(Arc::clone(user)));
        }
        let noted = state.and_then(|state| state.client(serial));
        let is_recovered = state.is_some_and(|it| it.client(ClientCertificate::UNLISTED).is_some());
        if noted.is_none() && is_recovered {
            return Err(Denied::Unlisted { name: name.clone() });
        }
        return match noted.filter(|noted| noted.revoked.is_some()) {
            Some(_) => Err(Denied::Revoked { name: name.clone(), serial: serial.clone() }),
            None if holder == Holder::Reader => Ok(Caller::Reader(name.clone())),
            None => Ok(Caller::Client(name.clone())),
        };
    }
    let not_member = || Denied::NotMember { node: name.clone() };
    let id: NodeId = name.parse().map_err(|_| not_member())?;
    let known = state.filter(|state| state.cluster().is_some());
    let role = match known {
        Some(state) => certified_role(state, id, holder, issued),
        None => Some(role_of(holder)),
    };
    match role {
        Some(Role::Manager) => Ok(Caller::Manager(id)),
        Some(Role::Worker) => Ok(Caller::Worker(id)),
        None if known.is_some_and(|state| state.removed_node(id).is_some()) => {
            Ok(Caller::Removed(id))
        }
        None => Err(not_member()),
    }
}

/// Refuses a certificate signed by a replaced root. A node that was removed meanwhile is
/// recognized, so that it can confirm that it has cleaned up.
fn former(holder: Holder, name: &str, state: Option<&State>) -> Result<Caller, Denied> {
    let id = name.parse().ok().filter(|_| !holder.is_client());
    if let (Some(id), Some(state)) = (id, state.filter(|state| state.cluster().is_some())) {
        if state.removed_node(id).is_some() {
            return Ok(Caller::Removed(id));
        }
        if state.node(id).is_none() {
            return Err(Denied::NotMember { node: name.to_owned() });
        }
    }
    Err(Denied::FormerRoot { holder, name: name.to_owned() })
}

/// Returns the role that a node's certificate grants, or `None` if the node is not a member.
///
/// A manager's certificate grants only the worker role after the node was demoted. If the state is
/// older than the certificate, the certificate wins: the leader signed it according to a newer
/// state.
fn certified_role(state: &State, id: NodeId, holder: Holder, issued: Time) -> Option<Role> {
    let certified = role_of(holder);
    match state.node(id) {
        Some(node) if certified == node.spec.role || issued > state.now() => Some(certified),
        Some(_) => Some(Role::Worker),
        None => (issued > state.now()).then_some(certified),
    }
}

fn role_of(holder: Holder) -> Role {
    match holder {
        Holder::Manager => Role::Manager,
        Holder::Worker | Holder::Client | Holder::Reader | Holder::User => Role::Worker,
    }
}

impl From<Denied> for Status {
    fn from(denied: Denied) -> Self {
        use Code::{FailedPrecondition, PermissionDenied, Unauthenticated};
        let (code, reason) = match &denied {
            Denied::NotMember { .. } => return not_member(denied.to_string()),
            Denied::NoCertificate => (Unauthenticated, Reason::NoCertificate),
            Denied::OtherCluster => (PermissionDenied, Reason::OtherCluster),
            Denied::NotManager { .. } => (FailedPrecondition, Reason::NotAManager),
            Denied::Revoked { .. } | Denied::Unlisted { .. } | Denied::NoUser => {
                (PermissionDenied, Reason::CertificateRevoked)
            }
            Denied::FormerRoot { .. } => (PermissionDenied, Reason::FormerRoot),
            Denied::NotAllowed { .. } | Denied::OnlyLocal { .. } | Denied::NoRight { .. } => {
                (PermissionDenied, Reason::NotAllowed)
            }
        };
        let hint = match &denied {
            Denied::NoCertificate => "use the unix socket, or weft cluster client-cert NAME",
            Denied::NoUser | Denied::FormerRoot { holder: Holder::User, .. } => {
                "ask an administrator for a new invitation: weft user renew NAME"
            }
            Denied::OnlyLocal { .. } => "run the command on that host, or connect with ssh://",
            Denied::NotAllowed { caller: "user" | "read-only client", .. } => {
                "ask an administrator"
            }
            Denied::NoRight { user, right } => &format!(
                "an administrator can run the command, or allow it: weft user update {user} {right}"
            ),
            Denied::OtherCluster => "this address belongs to another cluster",
            Denied::NotManager { .. } => "it was demoted or removed; run the command on a manager",
            Denied::Revoked { name, .. } | Denied::Unlisted { name } => {
                &format!("issue a new one: weft cluster client-cert {name}")
            }
            Denied::FormerRoot { holder, name } if holder.is_client() => {
                &format!("on a manager: weft cluster client-cert {name}")
            }
            Denied::FormerRoot { .. } | Denied::NotAllowed { .. } | Denied::NotMember { .. } => "",
        };
        with_reason(hinted(code, denied.to_string(), Some(hint)), reason)
    }
}
