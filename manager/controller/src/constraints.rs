//! Constraints on the properties of nodes. Those on other services are in [`crate::affinity`].

use weft_model::{Node, Service};

pub(crate) fn allows(service: &Service, node: &Node) -> bool {
    service.spec.placement.constraints.iter().all(|constraint| constraint.allows(node))
}
