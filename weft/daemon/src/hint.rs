//! Hints for the errors that stop the daemon.

use std::io::{self, ErrorKind};

use weft_identity::store::StoreError;
use weft_manager::{manager, store::FileFault};
use weft_worker::worker::StartError;

/// The way out for a manager without a usable store.
const NEW_STORE: &str = "move `raft` out of the state directory and start the daemon; then on another manager: \
     weft node demote NODE, weft node promote NODE; if there is no other: weft cluster leave --force, \
     weft cluster restore FILE";
/// The way out for a node that cannot prove its membership.
const NEW_NODE: &str = "move `member.json`, `member.copy` and any `raft` out of the state directory and start the daemon; \
     then on a manager: weft node rm --force NODE, and here: weft cluster join; on the only manager: \
     weft cluster restore FILE";

pub fn hint(error: &anyhow::Error) -> Option<&'static str> {
    let denied = error
        .downcast_ref::<io::Error>()
        .is_some_and(|error| error.kind() == ErrorKind::PermissionDenied);
    if denied && !nix::unistd::geteuid().is_root() {
        return Some("the daemon needs root: sudo weft daemon");
    }
    if let Some(manager::StartError::Open(error)) = error.downcast_ref() {
        return error.file_fault().map(|fault| match fault {
            FileFault::Damaged => NEW_STORE,
            FileFault::LaterRelease => "install the release that wrote it, or a later one",
        });
    }
    if let Some(error) = error.downcast_ref::<StoreError>() {
        return match error {
            StoreError::Io { source, .. } => {
                (source.kind() == ErrorKind::NotFound).then_some(NEW_NODE)
            }
            StoreError::Exposed { .. } => Some("restrict the file to its owner: chmod 600 FILE"),
            StoreError::Damaged { .. }
            | StoreError::Sealed { .. }
            | StoreError::Identity { .. } => Some(NEW_NODE),
        };
    }
    // The membership file and its copy are damaged.
    if error.is::<serde_json::Error>() {
        return Some(NEW_NODE);
    }
    match error.downcast_ref::<StartError>()? {
        StartError::Wireguard(_) => Some(
            "start it with --wireguard userspace, or load the kernel module: modprobe wireguard",
        ),
        StartError::Runtime(_)
        | StartError::AttachmentStore(_)
        | StartError::Local(_)
        | StartError::RunKey(_)
        | StartError::Keys(_)
        | StartError::Images(_)
        | StartError::DataPlane(_) => None,
    }
}
