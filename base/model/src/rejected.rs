//! Reasons for rejecting a command. Each one tells the user what to do next.

use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// Kind of object in errors; its list is an option, not a command.
pub(crate) const CLIENT_CERTIFICATE: &str = "client certificate";

pub const NO_CLUSTER: &str = "this node is not part of a cluster";

/// Error for a command that was rejected and changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejected {
    /// A command of a user is outside of the user's grant. It never reaches the log.
    #[error("this user may not {what}")]
    NotGranted { what: String, hint: String },
    /// No object of that kind has this name or ID.
    #[error("no such {kind}: {name}")]
    NotFound {
        /// Kind of object: "network", "service", ...
        kind: String,
        /// Name or ID given by the caller.
        name: String,
    },
    /// An object of that kind already has the name.
    #[error("{kind} {name} already exists (ID {id})")]
    Exists {
        /// Kind of object: "network", "service", ...
        kind: String,
        name: String,
        id: String,
    },
    /// A network already has the name, and differs in its encryption, which cannot be changed.
    #[error(
        "network {name} already exists (ID {id}) and is {}encrypted",
        if *encrypted { "" } else { "not " }
    )]
    OtherEncryption {
        name: String,
        id: String,
        /// Whether the existing network is encrypted.
        encrypted: bool,
    },
    /// A container of the node already has the name.
    #[error("conflict: the container name \"/{name}\" is already in use by container {id}")]
    NameInUse { name: String, id: String },
    /// The object has changed since the caller read it.
    #[error("{kind} {name} has changed (version {found}, not {expected})")]
    Stale {
        /// Kind of object: "network", "service", ...
        kind: String,
        name: String,
        expected: u64,
        found: u64,
    },
    #[error("{kind} {name} is in use by {}", users.join(", "))]
    InUse {
        /// Kind of object: "network", "node", ...
        kind: String,
        name: String,
        users: Vec<String>,
    },
    #[error("subnet {subnet} overlaps {other} of {owner}")]
    Overlap {
        subnet: IpNet,
        /// Existing prefix.
        other: IpNet,
        /// Owner of the existing prefix.
        owner: String,
    },
    /// The address cannot be assigned.
    #[error("address {address} on network {network}: {reason}")]
    Address { address: IpAddr, network: String, reason: String },
    #[error("{pool} is exhausted: {detail}")]
    Exhausted {
        pool: String,
        /// Numbers of used and available items.
        detail: String,
        hint: String,
    },
    /// The current state does not allow the action.
    #[error("{what}: {why}")]
    Forbidden {
        /// The rejected action.
        what: String,
        why: String,
        /// Suggested alternative; may be empty.
        hint: String,
    },
    #[error("{0}")]
    Invalid(#[from] crate::spec::Invalid),
    /// The request ID was already used for a different request.
    #[error("request id reused with a different request")]
    OtherRequest,
    /// The join token is invalid. All reasons related to the secret share one message.
    #[error("the join token is not valid for this cluster")]
    Token,
}

impl Rejected {
    /// Returns the error for a command that needs a cluster.
    pub fn no_cluster() -> Self {
        Self::Forbidden {
            what: NO_CLUSTER.to_owned(),
            why: "there is nothing to manage yet".to_owned(),
            hint: "weft cluster init".to_owned(),
        }
    }

    /// Returns the error for a fault in a cluster that has not allowed them.
    pub fn faults_not_allowed() -> Self {
        Self::Forbidden {
            what: "cannot add a fault".to_owned(),
            why: "faults are turned off in this cluster".to_owned(),
            hint: "weft cluster update --allow-faults".to_owned(),
        }
    }

    /// Returns the error for a network with IPv6 on nodes whose kernel lacks it.
    pub fn no_ipv6(network: &str, why: &str) -> Self {
        Self::Forbidden {
            what: format!("network {network} cannot have IPv6"),
            why: why.to_owned(),
            hint: "boot without the kernel parameter ipv6.disable=1, or create it without IPv6"
                .to_owned(),
        }
    }

    pub fn hint(&self) -> Option<String> {
        match self {
            Self::NotFound { kind, .. } => listing(kind).map(str::to_owned),
            Self::Exists { kind, name, .. } if kind == "secret" || kind == "config" => {
                Some(format!("to change its content: weft {kind} update {name} FILE"))
            }
            Self::Exists { .. } => Some("choose another name".to_owned()),
            Self::OtherEncryption { name, encrypted, .. } => {
                let option = if *encrypted { "encrypted=false" } else { "encrypted" };
                Some(format!(
                    "create a network: weft network create -d overlay -o {option} NEW; move each \
                     service: weft service update --network-add NEW --network-rm {name} SERVICE; \
                     then: weft network rm {name}"
                ))
            }
            Self::NameInUse { name, .. } => {
                Some(format!("choose another name, or remove that container: weft rm {name}"))
            }
            Self::Stale { .. } => Some("read the current version and retry".to_owned()),
            // A task is only named if its service no longer is a user.
            Self::InUse { users, .. } if users.iter().all(|user| user.starts_with("task ")) => {
                let hint = "these tasks are being stopped; try again when they have ended, or \
                            remove their nodes if these are down";
                Some(hint.to_owned())
            }
            Self::InUse { kind, name, .. } => {
                Some(format!("remove its users first: weft {kind} inspect {name}"))
            }
            Self::Overlap { .. } => {
                Some("choose another --subnet, or omit it to have one chosen".to_owned())
            }
            Self::Address { .. } => Some("omit the address to have one chosen".to_owned()),
            Self::Exhausted { hint, .. } | Self::Forbidden { hint, .. } => {
                (!hint.is_empty()).then(|| hint.clone())
            }
            Self::Invalid(invalid) => invalid.hint.clone(),
            Self::NotGranted { hint, .. } => Some(hint.clone()),
            Self::OtherRequest => Some("use a unique id for each request".to_owned()),
            Self::Token => Some("on a manager: weft cluster join-token worker|manager".to_owned()),
        }
    }
}

/// Returns the command that lists the objects of a kind.
fn listing(kind: &str) -> Option<&'static str> {
    Some(match kind {
        "attachment" => "weft attach ls",
        CLIENT_CERTIFICATE => "weft cluster client-cert --ls",
        "config" => "weft config ls",
        "container" => "weft container ls --all",
        "device" => "weft device ls",
        "fault" => "weft fault ls",
        "network" => "weft network ls",
        "node" => "weft node ls",
        "plugin" => "weft plugin ls",
        "policy" => "weft policy ls",
        "route" => "weft route ls",
        "secret" => "weft secret ls",
        "service" => "weft service ls",
        "task" => "weft service ps SERVICE",
        "volume" => "weft volume ls",
        _ => return None,
    })
}
