//! Policies, as the addresses and ports that each protected task of this node accepts.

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

impl AssignmentIndex<'_> {
    pub(super) fn protected(&self, here: NodeId) -> BTreeMap<IpAddr, BTreeSet<Allowed>> {
        let mut protected: BTreeMap<IpAddr, BTreeSet<Allowed>> = BTreeMap::new();
        for (id, network) in &self.networks {
            for policy in &network.policies {
                let tasks = self.members_of(policy.to, *id).filter(|task| task.node == here);
                for address in tasks.flat_map(|task| &task.addresses) {
                    protected.entry(*address).or_default().extend(self.allowed(policy, *id));
                }
            }
        }
        protected
    }

    fn allowed(&self, policy: &PolicyItem, network: NetworkId) -> Vec<Allowed> {
        let ports = match policy.ports.is_empty() {
            true => vec![None],
            false => policy.ports.iter().copied().map(Some).collect(),
        };
        let clients = policy.from.into_iter().flat_map(|from| self.members_of(from, network));
        let addresses = clients.flat_map(|client| &client.addresses);
        addresses.flat_map(|&from| ports.iter().map(move |&port| Allowed { from, port })).collect()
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
