//! The parts of the assignments for named ports, and for services that prefer near tasks.

use std::{collections::BTreeSet, net::IpAddr};

use serde::{Deserialize, Serialize};

use super::label_hash;
use crate::{
    id::{NetworkId, ServiceId},
    object::{Attachment, Holder, Node, Task},
    spec::Near,
    state::State,
    task_state::Desired,
};

/// A task of a service with named ports that has its addresses, but no node yet. Its peers may need
/// the complete list of members before they start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnplacedItem {
    pub network: NetworkId,
    pub addresses: Vec<IpAddr>,
    pub service: ServiceId,
    /// DNS names of its slot.
    pub names: Vec<String>,
}

/// Hash that stands for one node, or for all nodes with the same value of a label.
pub type Site = u64;

impl State {
    /// Returns the task of an attachment, if it has names although it may not be ready.
    pub(super) fn expected_task(&self, attachment: &Attachment) -> Option<&Task> {
        let Holder::Task(task) = attachment.holder else { return None };
        let task = self.task(task)?;
        if let Some(kept) = self.slot_addresses(task, attachment.network) {
            return (*kept == attachment.addresses && task.desired != Desired::Remove)
                .then_some(&**task);
        }
        let listed = self.service(task.service)?.spec.lists_ports();
        (listed && task.is_live()).then_some(&**task)
    }

    pub(super) fn unplaced_item(&self, attachment: &Attachment) -> Option<UnplacedItem> {
        let task = self.expected_task(attachment).filter(|task| task.node.is_none())?;
        self.network(attachment.network).filter(|network| !network.spec.ingress)?;
        Some(UnplacedItem {
            network: attachment.network,
            addresses: attachment.addresses.clone(),
            service: task.service,
            names: vec![task.name(), task.host_name()],
        })
    }

    /// Returns the site of the members that a service has on a node, if it prefers near ones.
    pub(super) fn site(&self, service: ServiceId, node: &Node) -> Option<Site> {
        self.site_by(self.service(service)?.spec.prefer_near.as_ref()?, node)
    }

    /// Returns all sites that a node is part of.
    pub(super) fn sites(&self, node: &Node) -> BTreeSet<Site> {
        let kinds = node.spec.labels.keys().cloned().map(Near::Label).chain([Near::Node]);
        kinds.filter_map(|near| self.site_by(&near, node)).collect()
    }

    /// As in constraints, the letter case of a label's value does not count.
    fn site_by(&self, near: &Near, node: &Node) -> Option<Site> {
        let text = match near {
            Near::Node => format!("{near}={}", node.id),
            Near::Label(key) => format!("{near}={}", node.spec.labels.get(key)?),
        };
        Some(label_hash(self.cluster()?.id, &text))
    }
}
