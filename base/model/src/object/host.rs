//! Bindings of the services of Compose projects to the nodes whose paths they use.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{id::NodeId, spec::Access};

/// The node that stands for the host of Compose. It outlasts its service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostBinding {
    pub stack: String,
    pub node: NodeId,
    /// Finds the machine if it joins again, with a new ID.
    pub hostname: String,
    /// The paths of the last task. Only those that may hold data count as written.
    pub paths: BTreeMap<String, Access>,
    /// Whether constraints have chosen the node, so that it is no default for the project.
    pub is_chosen: bool,
    /// False while the service needs nothing of the node.
    pub is_active: bool,
}
