//! Policies, as the addresses and ports that each protected task accepts.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use weft_model::{
    NetworkId, NodeId, ServiceId,
    assignments::{EndpointItem, PolicyItem},
};
use weft_overlay::Allowed;

use super::AssignmentIndex;

type Protected = BTreeMap<IpAddr, BTreeSet<Allowed>>;

impl AssignmentIndex<'_> {
    /// Returns the protected tasks of this node, with all their clients.
    pub(super) fn protected(&self, here: NodeId) -> Protected {
        self.protected_among(|task| task.node == here, |_| true)
    }

    /// Returns the protected tasks of other nodes, with their clients on this one.
    pub(super) fn protected_elsewhere(&self, here: NodeId) -> Protected {
        self.protected_among(|task| task.node != here, |client| client.node == here)
    }

    fn protected_among(
        &self,
        is_server: impl Fn(&EndpointItem) -> bool,
        is_client: impl Fn(&EndpointItem) -> bool,
    ) -> Protected {
        let mut protected = Protected::new();
        for (id, network) in &self.networks {
            for policy in &network.policies {
                let clients = policy.from.into_iter().flat_map(|from| self.members_of(from, *id));
                let clients =
                    clients.chain(policy.device.and_then(|it| self.endpoints.get(&it).copied()));
                let allowed = allowed(policy, clients.filter(|client| is_client(client)));
                let tasks = self.members_of(policy.to, *id).filter(|task| is_server(task));
                for address in tasks.flat_map(|task| &task.addresses) {
                    protected.entry(*address).or_default().extend(&allowed);
                }
            }
        }
        protected
    }

    fn members_of(
        &self,
        service: ServiceId,
        network: NetworkId,
    ) -> impl Iterator<Item = &EndpointItem> {
        let members = self.endpoints.values().copied();
        members.filter(move |member| member.service == Some(service) && member.network == network)
    }
}

fn allowed<'a>(
    policy: &PolicyItem,
    clients: impl Iterator<Item = &'a EndpointItem>,
) -> Vec<Allowed> {
    let ports = match policy.ports.is_empty() {
        true => vec![None],
        false => policy.ports.iter().copied().map(Some).collect(),
    };
    let addresses = clients.flat_map(|client| &client.addresses);
    addresses.flat_map(|&from| ports.iter().map(move |&port| Allowed { from, port })).collect()
}
