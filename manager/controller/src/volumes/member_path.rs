//! Finds the host path in which a member of a database keeps its data. Other nodes may have the path too,
//! on a network file system, so it binds the member only during a reboot or rebalance.

use weft_model::{Node, Service, State, object::Slot};

use super::last_started;
use crate::host_paths::{paths, written};

/// Returns the node on which a member has last written a path that it still mounts, and that path.
pub(crate) fn last_path<'a>(
    state: &'a State,
    service: &Service,
    slot: Slot,
) -> Option<(&'a Node, String)> {
    let wanted = paths(&service.spec.container);
    if wanted.is_empty() || !service.has_members() || !matches!(slot, Slot::Replica(_)) {
        return None;
    }
    let last = last_started(state, service, slot)?;
    let used = paths(&last.container);
    let path = written(&used).find(|path| wanted.contains_key(*path))?;
    Some((state.node(last.node?)?, path.clone()))
}

/// Like [`last_path`], if the node reboots.
pub(super) fn rebooting_path<'a>(
    state: &'a State,
    service: &Service,
    slot: Slot,
) -> Option<(&'a Node, String)> {
    last_path(state, service, slot).filter(|(node, _)| node.is_rebooting())
}
