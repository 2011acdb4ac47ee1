//! Policies. They are stored in their network, and removed with it.

use std::sync::Arc;

use super::{State, not_found};
use crate::{
    command::Applied,
    id::NetworkId,
    object::Network,
    rejected::Rejected,
    spec::{Driver, Field, Invalid, Policy},
};

impl State {
    pub fn policies(&self) -> impl Iterator<Item = (&Arc<Network>, &Arc<Policy>)> {
        self.networks().flat_map(|network| network.policies.iter().map(move |it| (network, it)))
    }

    pub fn policy(&self, name: &str) -> Option<(&Arc<Network>, &Arc<Policy>)> {
        self.policies().find(|(_, policy)| policy.name.eq_ignore_ascii_case(name))
    }

    pub(super) fn create_policy(
        &mut self,
        id: NetworkId,
        policy: &Arc<Policy>,
    ) -> Result<Applied, Rejected> {
        let network = self.network(id).ok_or_else(|| not_found("network", id))?;
        if network.spec.driver != Driver::Overlay {
            let reason = "policies need an overlay network";
            return Err(Invalid::new(Field::Network, &network.spec.name, reason).into());
        }
        if self.policy(&policy.name).is_some() {
            let invalid = Invalid::new(Field::PolicyName, &policy.name, "already exists");
            return Err(invalid.hint("choose another name").into());
        }
        let mut next = Network::clone(network);
        next.policies.push(Arc::clone(policy));
        self.networks.insert_mut(id, Arc::new(next));
        Ok(Applied::of(&policy.name))
    }

    pub(super) fn remove_policy(&mut self, name: &str) -> Result<Applied, Rejected> {
        let (network, policy) = self.policy(name).ok_or_else(|| not_found("policy", name))?;
        let mut next = Network::clone(network);
        next.policies.retain(|other| other != policy);
        self.networks.insert_mut(next.id, Arc::new(next));
        Ok(Applied::of(name))
    }
}
