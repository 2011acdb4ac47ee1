//! Docker's words for errors. Programs look for them, so they precede Weft's own message.

use tonic::Status;
use weft_proto::convert::{
    details::{field_of, object_of, reason_of},
    reason::Reason,
    status::{has_no_cluster, is_not_manager},
};

pub const NO_TOKEN: &str = "A valid join token is necessary to join this cluster";

/// Returns what Docker says in place of a status, if that differs from its message.
pub fn of(status: &Status) -> Option<String> {
    if has_no_cluster(status) || is_not_manager(status) {
        return Some("This node is not a swarm manager.".to_owned());
    }
    let words = match reason_of(status)? {
        Reason::Locked => "Swarm is encrypted and needs to be unlocked before it can be used",
        Reason::NotLocked => "swarm is not locked",
        Reason::InvalidUnlockKey => "invalid key",
        Reason::InvalidToken => NO_TOKEN,
        Reason::OtherRoot => "remote CA does not match fingerprint",
        Reason::AlreadyAMember => "This node is already part of a swarm.",
        Reason::NoQuorum => {
            "The swarm does not have a leader. Make sure more than half of the managers are online."
        }
        Reason::InvalidField if field_of(status)?.ends_with("cert_expiry") => {
            "outside of the maximum and minimum certificate expiry time"
        }
        Reason::NotFound => return not_found(object_of(status)?),
        Reason::AlreadyExists => {
            let (kind, name) = object_of(status)?;
            return (kind == "network").then(|| format!("network with name {name} already exists"));
        }
        _ => return None,
    };
    Some(words.to_owned())
}

fn not_found((kind, name): (String, String)) -> Option<String> {
    let kinds = ["config", "network", "node", "secret", "service", "task"];
    kinds.contains(&kind.as_str()).then(|| format!("{kind} {name} not found"))
}
