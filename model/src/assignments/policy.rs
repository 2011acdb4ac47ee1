//! Assignments for policies.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{id::ServiceId, object::Network, spec::Protocol, state::State};

/// A policy whose protected service exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyItem {
    /// The client service; `None` while it does not exist.
    pub from: Option<ServiceId>,
    pub to: ServiceId,
    /// Empty: all ports and protocols.
    pub ports: BTreeSet<(Protocol, u16)>,
}

impl State {
    pub(super) fn policy_items(&self, network: &Network) -> Vec<PolicyItem> {
        let id = |name: &str| self.service_named(name).map(|it| it.id);
        let items = network.policies.iter().filter_map(|policy| {
            let ports = policy.ports.clone();
            Some(PolicyItem { from: id(&policy.from), to: id(&policy.to)?, ports })
        });
        items.collect()
    }
}
