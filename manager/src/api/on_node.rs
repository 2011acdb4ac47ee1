//! Calls of a node's own services, made as `weft --node` makes them.

use tonic::{Request, transport::Channel};
use weft_model::Node;

use crate::manager::Manager;

/// Returns the channel and the request. A worker accepts the call only if a manager has forwarded
/// it, so it goes to this manager's own port.
pub(super) fn call<T>(manager: &Manager, node: &Node, message: T) -> Option<(Channel, Request<T>)> {
    let address = manager.view().node(manager.node())?.description.address.to_string();
    let channel = manager.core.channels.node(&address, manager.node()).ok()?;
    let mut request = Request::new(message);
    request.metadata_mut().insert("weft-node", node.id.to_string().parse().ok()?);
    Some((channel, request))
}
