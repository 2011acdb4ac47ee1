//! The addresses of networks: their use, choice and release.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use weft_ipam::{Pool, Use, choose_address};

use super::{State, indexed::Referent, not_found};
use crate::{
    id::NetworkId,
    object::{Holder, Network, Subnet},
    rejected::Rejected,
};

/// Time for which a released address is avoided: longer than the TTL of names and than the timeout
/// of an idle UDP flow in connection tracking (30 s).
const COOLDOWN: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AddressUse {
    /// Number of assignable addresses.
    pub size: u128,
    /// Used by tasks.
    pub tasks: usize,
    /// Used by containers of this node.
    pub containers: usize,
    /// Used by external namespaces.
    pub external: usize,
    /// Used by tasks and external namespaces on unreachable nodes; reserved until the node is back.
    pub unreachable: usize,
    /// Used by services.
    pub vips: usize,
    /// Released less than 60 s ago.
    pub resting: usize,
}

impl AddressUse {
    /// Returns the number of free addresses, including recently released ones.
    pub fn free(&self) -> u128 {
        self.size.saturating_sub((self.tasks + self.containers + self.external + self.vips) as u128)
    }
}

impl State {
    /// Returns whether a member or a service uses an address of the network.
    pub fn is_taken(&self, id: NetworkId, address: &IpAddr) -> bool {
        let holder = Referent::Address(id, *address);
        self.attachments.refers(holder) || self.services.refers(holder)
    }

    /// Chooses one free address per IP family.
    ///
    /// # Errors
    /// [`Rejected::Exhausted`] with the address usage and a suggestion.
    pub fn choose_addresses(&self, id: NetworkId) -> Result<Vec<IpAddr>, Rejected> {
        self.choose_addresses_beside(id, &[])
    }

    /// Chooses the addresses that are missing in `given`, and returns all of them.
    ///
    /// # Errors
    /// See [`Self::choose_addresses`]. Whether the given addresses are allowed is checked by
    /// `apply`.
    pub fn choose_addresses_beside(
        &self,
        id: NetworkId,
        given: &[IpAddr],
    ) -> Result<Vec<IpAddr>, Rejected> {
        let network = self.network(id).ok_or_else(|| not_found("network", id))?;
        let taken = |address: &IpAddr| {
            self.is_taken(id, address) || self.services.refers(Referent::FixedAddress(*address))
        };
        let is_reserved = |address: &IpAddr| {
            taken(address) || self.services.refers(Referent::SlotAddress(id, *address))
        };
        let mut chosen: Vec<IpAddr> = given.to_vec();
        for family in [Family::V4, Family::V6] {
            if given.iter().any(|address| family.is_of(*address)) {
                continue;
            }
            let subnets: Vec<_> =
                network.subnets.iter().filter(|s| family.is_of(s.cidr.addr())).collect();
            let first = |avoided: &dyn Fn(&IpAddr) -> bool| {
                subnets.iter().find_map(|subnet| subnet.choose(avoided, self.now).ok())
            };
            // Slots that were scaled away must not use up a network.
            let found = first(&is_reserved).or_else(|| first(&taken));
            match found {
                Some(address) => chosen.push(address),
                None if subnets.is_empty() => {}
                None => return Err(self.exhausted(network)),
            }
        }
        Ok(chosen)
    }

    /// Returns the error for a network without free addresses.
    fn exhausted(&self, network: &Network) -> Rejected {
        let uses: Vec<_> = network
            .subnets
            .iter()
            .map(|subnet| {
                let usage = self.address_use(network, subnet);
                let silent = if usage.unreachable == 0 {
                    String::new()
                } else {
                    format!(" ({} on unreachable nodes)", usage.unreachable)
                };
                let external = if usage.external == 0 {
                    String::new()
                } else {
                    format!(", {} by attached namespaces", usage.external)
                };
                format!(
                    "{} has {} addresses: {} held by tasks{external}{silent}, {} by VIPs",
                    subnet.cidr, usage.size, usage.tasks, usage.vips
                )
            })
            .collect();
        Rejected::Exhausted {
            pool: format!("network {}", network.spec.name),
            detail: uses.join("; "),
            hint: "scale down, use --endpoint-mode dnsrr to save the VIP, restore or remove \
                   unreachable nodes (weft node rm --force), or create a larger network"
                .to_owned(),
        }
    }

    pub fn address_use(&self, network: &Network, subnet: &Subnet) -> AddressUse {
        let inside = |addresses: &[IpAddr]| {
            addresses.iter().filter(|address| subnet.range.contains(*address)).count()
        };
        let mut usage = AddressUse {
            size: subnet.size(),
            resting: subnet.resting.values().filter(|at| self.now.since(**at) < COOLDOWN).count(),
            ..AddressUse::default()
        };
        for attachment in self.attachments_to(network.id) {
            let held = inside(&attachment.addresses);
            match attachment.holder {
                Holder::Task(_) => usage.tasks += held,
                Holder::External(_) => usage.external += held,
                Holder::Container(_) => usage.containers += held,
            }
            let node = attachment.node.and_then(|node| self.node(node));
            if node.is_some_and(|node| !node.in_touch()) {
                usage.unreachable += held;
            }
        }
        let vips = self.services().filter_map(|service| service.vips.get(&network.id));
        usage.vips = vips.map(|addresses| inside(addresses)).sum();
        usage
    }

    /// Takes the addresses and moves the cursors. They must be free, assignable, and one per IP
    /// family of the network.
    pub(super) fn take_addresses(
        &mut self,
        id: NetworkId,
        addresses: &[IpAddr],
    ) -> Result<(), Rejected> {
        let network = self.network(id).ok_or_else(|| not_found("network", id))?;
        let refused = |address: &IpAddr, reason: &str| Rejected::Address {
            address: *address,
            network: network.spec.name.clone(),
            reason: reason.to_owned(),
        };
        let mut next = Network::clone(network);
        for address in addresses {
            if self.is_taken(id, address) {
                return Err(refused(address, "is taken"));
            }
            let subnet = next.subnets.iter_mut().find(|subnet| subnet.can_request(address));
            let subnet = subnet.ok_or_else(|| refused(address, "cannot be assigned"))?;
            if subnet.range.contains(address) {
                subnet.cursor = Some(*address);
            }
            subnet.resting.remove(address);
        }
        let wanted = super::families(network.subnets.iter().map(|s| &s.gateway));
        let given = super::families(addresses);
        let fits = |wanted: usize, given: usize| given == wanted.min(1);
        if !fits(wanted.0, given.0) || !fits(wanted.1, given.1) {
            return Err(Rejected::Forbidden {
                what: format!("cannot attach to network {}", network.spec.name),
                why: "one address per IP family is required".to_owned(),
                hint: String::new(),
            });
        }
        self.networks.insert_mut(id, Arc::new(next));
        // A plugin that grants an address again has already taken it back.
        self.drop_releases(&self.releases_of(id, addresses));
        Ok(())
    }

    /// Releases addresses, which are then avoided for a while.
    pub(super) fn release_addresses(&mut self, id: NetworkId, addresses: &[IpAddr]) {
        self.add_releases(self.releases_of(id, addresses));
        let now = self.now;
        let Some(network) = self.network(id) else { return };
        let mut next = Network::clone(network);
        for subnet in &mut next.subnets {
            subnet.resting.retain(|_, at| now.since(*at) < COOLDOWN);
            let own = addresses.iter().filter(|address| subnet.cidr.contains(*address));
            subnet.resting.extend(own.map(|address| (*address, now)));
        }
        self.networks.insert_mut(id, Arc::new(next));
    }
}

#[derive(Clone, Copy)]
enum Family {
    V4,
    V6,
}

impl Family {
    fn is_of(self, address: IpAddr) -> bool {
        match self {
            Self::V4 => address.is_ipv4(),
            Self::V6 => address.is_ipv6(),
        }
    }
}

impl Subnet {
    fn reserved(&self) -> BTreeSet<IpAddr> {
        self.auxiliary.values().copied().chain([self.gateway]).collect()
    }

    fn with_pool<T>(&self, look: impl FnOnce(Pool<'_>) -> T) -> T {
        let reserved = self.reserved();
        look(Pool {
            subnet: self.cidr,
            range: self.range,
            reserved: &reserved,
            cursor: self.cursor,
        })
    }

    /// Returns the number of assignable addresses.
    pub fn size(&self) -> u128 {
        self.with_pool(|pool| pool.size())
    }

    /// Returns whether a member may request the address.
    pub fn can_request(&self, address: &IpAddr) -> bool {
        self.with_pool(|pool| pool.can_request(address))
    }

    fn choose(
        &self,
        taken: &dyn Fn(&IpAddr) -> bool,
        now: crate::Time,
    ) -> Result<IpAddr, weft_ipam::Exhausted> {
        let resting: BTreeMap<IpAddr, u64> = self
            .resting
            .iter()
            .filter(|(_, at)| now.since(**at) < COOLDOWN)
            .map(|(address, at)| (*address, at.0))
            .collect();
        self.with_pool(|pool| choose_address(pool, Use { taken, resting: &resting }))
    }
}
