//! Networks with resources of plugins. A resource that falls out of use stays in the state until
//! its plugin has taken it back, so that neither a crash nor an absent plugin loses it.

use std::{net::IpAddr, sync::Arc};

use super::{State, not_found};
use crate::{
    command::Applied,
    id::{NetworkId, ServiceId},
    object::{Allocation, Network, Release, Service},
    rejected::Rejected,
    spec::EndpointMode,
};

impl State {
    /// Returns the resources that plugins have yet to take back, each plugin's in their order.
    pub fn releases(&self) -> impl Iterator<Item = &Release> {
        self.releases.iter()
    }

    /// Returns whether a plugin assigns the addresses of a network.
    pub fn has_ipam_driver(&self, id: NetworkId) -> bool {
        self.network(id).is_some_and(|network| network.spec.ipam_driver.is_some())
    }

    /// Returns the networks on which a service waits for its virtual address from a plugin.
    pub fn missing_vips(&self, service: &Service) -> Vec<NetworkId> {
        if service.spec.endpoint_mode != EndpointMode::Vip {
            return Vec::new();
        }
        let networks = service.spec.networks.iter().map(|usage| usage.network);
        networks.filter(|id| !service.vips.contains_key(id)).collect()
    }

    pub(super) fn set_allocation(
        &mut self,
        id: NetworkId,
        allocation: &Arc<Allocation>,
    ) -> Result<Applied, Rejected> {
        let mut next = Network::clone(self.network(id).ok_or_else(|| not_found("network", id))?);
        next.allocation = Some(Arc::clone(allocation));
        self.networks.insert_mut(id, Arc::new(next));
        Ok(Applied::of(id))
    }

    /// The version of the service stays, because a client may be about to update the spec.
    pub(super) fn set_vip(
        &mut self,
        id: ServiceId,
        network: NetworkId,
        addresses: &[IpAddr],
    ) -> Result<Applied, Rejected> {
        let mut next = Service::clone(self.service(id).ok_or_else(|| not_found("service", id))?);
        if !self.missing_vips(&next).contains(&network) {
            return Err(Rejected::Forbidden {
                what: format!("service {} gets no virtual address", next.spec.name),
                why: "it needs none on that network".to_owned(),
                hint: String::new(),
            });
        }
        self.take_addresses(network, addresses)?;
        next.vips.insert(network, addresses.to_vec());
        self.services.insert_mut(id, Arc::new(next));
        Ok(Applied::of(id))
    }

    /// Returns the releases of those of a network's addresses that are from a plugin.
    pub fn releases_of(&self, id: NetworkId, addresses: &[IpAddr]) -> Vec<Release> {
        let allocation = self.network(id).and_then(|network| network.allocation.as_ref());
        addresses.iter().filter_map(|address| allocation?.release_of(id, *address)).collect()
    }

    pub(super) fn add_releases(&mut self, releases: Vec<Release>) {
        for release in releases {
            Arc::make_mut(&mut self.releases).insert(release);
        }
    }

    pub(super) fn drop_releases(&mut self, releases: &[Release]) -> Applied {
        for release in releases {
            Arc::make_mut(&mut self.releases).remove(release);
        }
        Applied::default()
    }
}
