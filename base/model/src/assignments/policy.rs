//! Assignments for policies.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    id::{AttachmentId, ServiceId},
    object::{Holder, Network},
    schema::is_default,
    spec::Protocol,
    state::State,
};

/// A policy whose protected service exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyItem {
    /// The client service; `None` while it does not exist.
    pub from: Option<ServiceId>,
    /// A device that is the client instead.
    #[serde(default, skip_serializing_if = "is_default")]
    pub device: Option<AttachmentId>,
    pub to: ServiceId,
    /// Empty: all ports and protocols.
    pub ports: BTreeSet<(Protocol, u16)>,
}

impl State {
    pub(super) fn policy_items(&self, network: &Network) -> Vec<PolicyItem> {
        let id = |name: &str| self.service_named(name).map(|it| it.id);
        if network.policies.is_empty() {
            return Vec::new();
        }
        // The tasks of a removed service keep its policies until they have stopped.
        let tasks =
            self.attachments_to(network.id).filter_map(|attachment| match attachment.holder {
                Holder::Task(id) => self.task(id),
                Holder::External(_) | Holder::Container(_) => None,
            });
        let removed = BTreeSet::from_iter(
            tasks
                .filter(|task| self.service(task.service).is_none())
                .map(|task| (&task.service_name, task.service)),
        );
        // A one-off command counts as its service.
        let ids = |name: &str| {
            Vec::from_iter(
                id(name)
                    .into_iter()
                    .flat_map(|id| self.one_offs(id).map(|it| it.id).chain([id]))
                    .chain(
                        removed
                            .iter()
                            .filter(|(former, _)| former.eq_ignore_ascii_case(name))
                            .map(|(_, id)| *id),
                    ),
            )
        };
        let mut items = Vec::new();
        for policy in &network.policies {
            let mut clients = Vec::from_iter(ids(&policy.from).into_iter().map(Some));
            clients.resize(clients.len().max(1), None);
            for to in ids(&policy.to) {
                items.extend(clients.iter().map(|&from| PolicyItem {
                    from,
                    device: None,
                    to,
                    ports: policy.ports.clone(),
                }));
            }
        }
        let protected: BTreeSet<_> = items.iter().map(|item| item.to).collect();
        for external in self.externals().filter(|it| it.network == network.id) {
            for (name, ports) in external.wanted_device().iter().flat_map(|it| &it.allow) {
                if let Some(to) = id(name).filter(|it| protected.contains(it)) {
                    let (device, ports) = (Some(external.id), ports.clone());
                    items.push(PolicyItem { from: None, device, to, ports });
                }
            }
        }
        items
    }
}
