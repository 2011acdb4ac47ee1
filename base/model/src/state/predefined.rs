//! Predefined networks of a node, which change with the daemon's settings.

use std::net::IpAddr;
use std::sync::Arc;

use super::{
    State, families,
    network::{in_use, require_subnet},
    not_found,
};
use crate::{
    command::{Applied, Readdressed},
    id::NetworkId,
    object::{Attachment, Meta, Network, Subnet},
    rejected::Rejected,
    spec::{Driver, Field, Invalid, NetworkSpec},
};

impl State {
    /// Creates or updates a predefined network. Containers without an address in its subnets get
    /// those of `readdressed`.
    pub(super) fn set_predefined(
        &mut self,
        id: NetworkId,
        spec: &NetworkSpec,
        subnets: &[Subnet],
        readdressed: &[Readdressed],
    ) -> Result<Applied, Rejected> {
        self.require_no_cluster(spec)?;
        spec.check_predefined()?;
        let present = self.networks().find(|network| network.spec.name == spec.name).cloned();
        let id = present.as_ref().map_or(id, |network| network.id);
        if spec.driver == Driver::Bridge {
            require_subnet(subnets)?;
        }
        self.check_devices(id, spec)?;
        self.check_subnets(id, subnets)?;
        let Some(present) = present else {
            if self.networks.contains_key(&id) {
                let (kind, name) = ("network".to_owned(), spec.name.clone());
                return Err(Rejected::Exists { kind, name, id: id.short() });
            }
            let (meta, spec, subnets) = (Meta::new(self.now), spec.clone(), subnets.to_vec());
            let network = Network {
                id,
                meta,
                spec,
                vni: None,
                subnets,
                encrypted: false,
                policies: Vec::new(),
                allocation: None,
            };
            self.networks.insert_mut(id, Arc::new(network));
            return Ok(Applied::of(id));
        };
        let displaced = self.replace_subnets(&present, subnets);
        for new in readdressed {
            let old = displaced.iter().find(|old| old.id == new.attachment);
            let old = old.ok_or_else(|| not_found("attachment", new.attachment.short()))?;
            self.readdress(old, &new.addresses, new.mac)?;
        }
        if displaced.iter().any(|old| !self.attachments.contains_key(&old.id)) {
            return Err(in_use(&present, users(self, &displaced)));
        }
        let mut next = Network::clone(self.network(id).unwrap_or(&present));
        next.spec = spec.clone();
        if next != *present {
            next.meta.touch(self.now);
            self.networks.insert_mut(id, Arc::new(next));
        }
        Ok(Applied::of(id))
    }

    /// Returns the containers whose addresses on the network are outside of these subnets, with
    /// their new addresses.
    pub fn choose_readdressed(
        &self,
        id: NetworkId,
        subnets: &[Subnet],
    ) -> Result<Vec<(Arc<Attachment>, Vec<IpAddr>)>, Rejected> {
        let Some(present) = self.network(id).cloned() else { return Ok(Vec::new()) };
        let mut draft = self.clone();
        let mut chosen = Vec::new();
        for old in draft.replace_subnets(&present, subnets) {
            let addresses = draft.choose_addresses(id)?;
            draft.take_addresses(id, &addresses)?;
            draft.attachments.insert_mut(
                old.id,
                Arc::new(Attachment { addresses: addresses.clone(), ..Attachment::clone(&old) }),
            );
            chosen.push((old, addresses));
        }
        Ok(chosen)
    }

    /// Replaces the subnets of a network; removes and returns the attachments that do not fit.
    fn replace_subnets(&mut self, present: &Network, subnets: &[Subnet]) -> Vec<Arc<Attachment>> {
        let mut next = present.clone();
        next.subnets = subnets.to_vec();
        for subnet in &mut next.subnets {
            // Keep the record of recently assigned addresses.
            if let Some(same) = present.subnets.iter().find(|old| old.cidr == subnet.cidr) {
                subnet.cursor = same.cursor;
                subnet.resting.clone_from(&same.resting);
            }
        }
        let fits = |attachment: &Attachment| {
            let inside = |address| next.subnets.iter().any(|subnet| subnet.can_request(address));
            let (v4, v6) = families(next.subnets.iter().map(|subnet| &subnet.gateway));
            attachment.addresses.iter().all(inside)
                && families(&attachment.addresses) == (v4.min(1), v6.min(1))
        };
        let displaced: Vec<_> = self
            .attachments_to(present.id)
            .filter(|attachment| !fits(attachment))
            .cloned()
            .collect();
        for attachment in &displaced {
            self.attachments.remove_mut(&attachment.id);
        }
        self.networks.insert_mut(present.id, Arc::new(next));
        displaced
    }

    fn readdress(
        &mut self,
        old: &Attachment,
        addresses: &[IpAddr],
        mac: [u8; 6],
    ) -> Result<(), Rejected> {
        self.take_addresses(old.network, addresses)?;
        if self.attachments_to(old.network).any(|other| other.mac == mac) {
            return Err(Invalid::new(Field::MacAddress, format!("{mac:02x?}"), "is in use").into());
        }
        let new = Attachment { addresses: addresses.to_vec(), mac, ..old.clone() };
        self.attachments.insert_mut(old.id, Arc::new(new));
        Ok(())
    }
}

/// Returns the names of the containers with these attachments.
fn users(state: &State, attachments: &[Arc<Attachment>]) -> Vec<String> {
    let of = |attachment: &Arc<Attachment>| {
        let holds = |container: &&Arc<crate::Container>| {
            container.endpoints.iter().any(|endpoint| endpoint.attachment == attachment.id)
        };
        let container = state.containers().find(holds)?;
        Some(format!("container {}", container.spec.name))
    };
    attachments.iter().filter_map(of).collect()
}
