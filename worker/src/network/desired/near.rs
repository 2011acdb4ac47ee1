//! The tasks that get new connections from this node, for services that prefer near ones.

use std::{collections::BTreeMap, net::IpAddr};

use weft_model::{
    NetworkId, ServiceId,
    assignments::{EndpointItem, Visibility},
};

use super::AssignmentIndex;

/// Addresses of the serving tasks of a service on one network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Backends {
    pub all: Vec<IpAddr>,
    near: Vec<IpAddr>,
}

impl Backends {
    /// Returns the addresses that get new connections.
    pub fn preferred(&self) -> &[IpAddr] {
        if self.near.is_empty() { &self.all } else { &self.near }
    }
}

impl AssignmentIndex<'_> {
    pub(super) fn backends(&self) -> BTreeMap<(ServiceId, NetworkId), Backends> {
        let mut all = BTreeMap::<_, Backends>::new();
        for task in self.endpoints.values().filter(|task| task.visible == Visibility::Shown) {
            let Some(service) = task.service else { continue };
            let backends = all.entry((service, task.network)).or_default();
            backends.all.extend(&task.addresses);
            if self.is_near(task) {
                backends.near.extend(&task.addresses);
            }
        }
        all
    }

    pub(crate) fn is_near(&self, task: &EndpointItem) -> bool {
        task.site.zip(self.node).is_some_and(|(site, node)| node.sites.contains(&site))
    }

    /// Returns whether a task serves, but leaves the new connections of this node to nearer ones.
    pub(crate) fn is_passed_over(&self, task: &EndpointItem) -> bool {
        let backends = || self.visible.get(&(task.service?, task.network));
        task.visible == Visibility::Shown
            && backends().is_some_and(|it| !it.near.is_empty())
            && !self.is_near(task)
    }
}
