//! Networks, and the use of their addresses.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use weft_ipam::{Pool, Use, choose_address, overlaps, vni};

use super::{State, indexed::Referent, not_found};
use crate::{
    command::Applied,
    id::NetworkId,
    object::{Holder, Meta, Network, Subnet},
    rejected::Rejected,
    spec::{Driver, Invalid, NetworkSpec, Scope, ServiceSpec},
};

/// Time for which a released address is avoided: longer than the TTL of names and than the timeout
/// of an idle UDP flow in connection tracking (30 s).
const COOLDOWN: Duration = Duration::from_secs(60);

/// Address usage of a subnet.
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
    pub(super) fn create_network(
        &mut self,
        id: NetworkId,
        spec: &NetworkSpec,
        vni: Option<u32>,
        subnets: &[Subnet],
    ) -> Result<Applied, Rejected> {
        match spec.scope() {
            Scope::Cluster => {
                self.require_cluster()?;
            }
            Scope::Local => self.require_no_cluster(spec)?,
        }
        self.refuse_taken(id, spec)?;
        self.check_vni(spec, vni)?;
        self.check_devices(id, spec)?;
        self.check_parent(id, spec)?;
        require_subnet(subnets)?;
        self.check_subnets(id, subnets)?;
        let meta = Meta::new(self.now);
        let encrypted = self.is_encrypted(spec);
        let network = Network {
            id,
            meta,
            spec: spec.clone(),
            vni,
            subnets: subnets.to_vec(),
            encrypted,
            policies: Vec::new(),
        };
        if spec.ingress {
            self.check_ingress(&network)?;
        }
        self.networks.insert_mut(id, Arc::new(network));
        if vni.is_some() {
            self.change_cluster(|cluster| cluster.last_vni = vni)?;
        }
        Ok(Applied::of(id))
    }

    /// Rejects a network whose name or ID is taken.
    ///
    /// # Errors
    /// [`Rejected::Exists`], or [`Rejected::OtherEncryption`] if the two differ in encryption.
    pub fn refuse_taken(&self, id: NetworkId, spec: &NetworkSpec) -> Result<(), Rejected> {
        let same = |other: &str| other.eq_ignore_ascii_case(&spec.name);
        let Some(other) = self.networks().find(|n| n.id == id || same(&n.spec.name)) else {
            return Ok(());
        };
        let (name, id) = (spec.name.clone(), other.id.short());
        let overlays = spec.driver == Driver::Overlay && other.spec.driver == Driver::Overlay;
        let encrypted = other.encrypted;
        Err(if overlays && encrypted != self.is_encrypted(spec) {
            Rejected::OtherEncryption { name, id, encrypted }
        } else {
            Rejected::Exists { kind: "network".to_owned(), name, id }
        })
    }

    /// Returns whether the network is encrypted, by its own option or the cluster's default.
    fn is_encrypted(&self, spec: &NetworkSpec) -> bool {
        let default = self.cluster.as_ref().is_some_and(|cluster| cluster.spec.encrypt_overlays);
        spec.driver == Driver::Overlay && spec.encrypted().unwrap_or(default)
    }

    pub(super) fn require_no_cluster(&self, spec: &NetworkSpec) -> Result<(), Rejected> {
        if self.cluster().is_none() {
            return Ok(());
        }
        Err(Rejected::Forbidden {
            what: format!("network {} cannot be created in the cluster", spec.name),
            why: format!("driver {} only supports scope local", spec.driver.word()),
            hint: "use -d overlay, or macvlan or ipvlan with --scope cluster".to_owned(),
        })
    }

    /// Checks that an overlay has an unused VNI, and that no other network has one.
    fn check_vni(&self, spec: &NetworkSpec, vni: Option<u32>) -> Result<(), Rejected> {
        let refused = |what: String, why: &str| {
            let (why, hint) = (why.to_owned(), String::new());
            Err(Rejected::Forbidden { what, why, hint })
        };
        let Some(vni) = vni else {
            return match spec.driver {
                Driver::Overlay => refused("the overlay has no VNI".to_owned(), "none was chosen"),
                Driver::Bridge
                | Driver::Host
                | Driver::Null
                | Driver::Macvlan
                | Driver::Ipvlan
                | Driver::Ovs
                | Driver::Plugin => Ok(()),
            };
        };
        if spec.driver != Driver::Overlay {
            let why = "the network is not an overlay";
            return refused(format!("VNI {vni} cannot be used"), why);
        }
        let in_range = (vni::FIRST..=vni::LAST).contains(&vni);
        if !in_range || self.networks().any(|network| network.vni == Some(vni)) {
            return refused(format!("VNI {vni} cannot be used"), "it is taken or out of range");
        }
        Ok(())
    }

    /// Rejects a bridge device that another network uses.
    pub(super) fn check_devices(&self, id: NetworkId, spec: &NetworkSpec) -> Result<(), Rejected> {
        let Some(device) = spec.bridge_name() else { return Ok(()) };
        let twin = |other: &&Arc<Network>| {
            other.id != id && other.spec.bridge_name().is_some_and(|name| name == device)
        };
        match self.networks().find(twin) {
            Some(other) => {
                let reason = format!("is the device of network {}", other.spec.name);
                Err(Invalid::new("bridge name", device, reason).into())
            }
            None => Ok(()),
        }
    }

    /// Rejects different ipvlan modes on one parent: its devices share one mode, and creating a
    /// device with another mode changes that of all (`ipvlan_set_port_mode`).
    fn check_parent(&self, id: NetworkId, spec: &NetworkSpec) -> Result<(), Rejected> {
        let on = |spec: &NetworkSpec| match spec.driver {
            Driver::Ipvlan => spec.parent().map(ToOwned::to_owned),
            _ => None,
        };
        let Some(parent) = on(spec) else { return Ok(()) };
        let differs = |other: &&Arc<Network>| {
            let same = other.id != id && on(&other.spec).as_ref() == Some(&parent);
            same && other.spec.ipvlan_mode() != spec.ipvlan_mode()
        };
        match self.networks().find(differs) {
            Some(other) => {
                let reason = format!("network {} uses it in another ipvlan mode", other.spec.name);
                let hint = "use the same -o mode, or another -o parent";
                Err(Invalid::new("option parent", parent, reason).hint(hint).into())
            }
            None => Ok(()),
        }
    }

    /// Checks that the subnets contain their gateways and ranges, and overlap neither each other
    /// nor those of networks other than `id`.
    pub(super) fn check_subnets(&self, id: NetworkId, subnets: &[Subnet]) -> Result<(), Rejected> {
        for (index, subnet) in subnets.iter().enumerate() {
            let inside =
                subnet.cidr.contains(&subnet.gateway) && subnet.cidr.contains(&subnet.range);
            if !inside {
                return Err(Rejected::Address {
                    address: subnet.gateway,
                    network: subnet.cidr.to_string(),
                    reason: "gateway or range is outside of the subnet".to_owned(),
                });
            }
            let earlier = subnets[..index].iter().map(|s| (s.cidr, "the same network".to_owned()));
            let others = self.networks().filter(|network| network.id != id).flat_map(|network| {
                let owner = format!("network {}", network.spec.name);
                network.subnets.iter().map(move |s| (s.cidr, owner.clone()))
            });
            if let Some((other, owner)) =
                earlier.chain(others).find(|(other, _)| overlaps(*other, subnet.cidr))
            {
                return Err(Rejected::Overlap { subnet: subnet.cidr, other, owner });
            }
        }
        Ok(())
    }

    pub(super) fn remove_network(&mut self, id: NetworkId) -> Result<Applied, Rejected> {
        let network = self.network(id).ok_or_else(|| not_found("network", id))?;
        if network.spec.is_predefined() {
            return Err(Rejected::Forbidden {
                what: format!("network {} cannot be removed", network.spec.name),
                why: "it is a pre-defined network".to_owned(),
                hint: String::new(),
            });
        }
        let users = self.network_users(id);
        if !users.is_empty() {
            return Err(in_use(network, users));
        }
        self.networks.remove_mut(&id);
        Ok(Applied::of(id))
    }

    /// Returns the users of a network: services, tasks whose service no longer uses it, external
    /// namespaces and containers.
    pub fn network_users(&self, id: NetworkId) -> Vec<String> {
        let uses = |spec: &ServiceSpec| {
            spec.networks.iter().any(|usage| usage.network == id) || self.enters_by(spec, id)
        };
        let services = self
            .services()
            .filter(|service| uses(&service.spec))
            .map(|service| format!("service {}", service.spec.name));
        let tasks = self.attachments_to(id).filter_map(|attachment| match attachment.holder {
            Holder::Task(task) => {
                let task = self.task(task)?;
                let orphan = self.service(task.service).is_none_or(|it| !uses(&it.spec));
                orphan.then(|| format!("task {}", task.name()))
            }
            Holder::External(id) => {
                self.external(id).map(|external| format!("attachment {}", external.name))
            }
            Holder::Container(id) => {
                self.container(id).map(|container| format!("container {}", container.spec.name))
            }
        });
        services.chain(tasks).collect()
    }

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
        let taken = |address: &IpAddr| self.is_taken(id, address);
        let mut chosen: Vec<IpAddr> = given.to_vec();
        for family in [Family::V4, Family::V6] {
            if given.iter().any(|address| family.is_of(*address)) {
                continue;
            }
            let subnets: Vec<_> =
                network.subnets.iter().filter(|s| family.is_of(s.cidr.addr())).collect();
            let found = subnets.iter().find_map(|subnet| subnet.choose(&taken, self.now).ok());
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

    /// Returns the address usage of a subnet.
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
        Ok(())
    }

    /// Releases addresses, which are then avoided for a while.
    pub(super) fn release_addresses(&mut self, id: NetworkId, addresses: &[IpAddr]) {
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

pub(super) fn require_subnet(subnets: &[Subnet]) -> Result<(), Rejected> {
    if !subnets.is_empty() {
        return Ok(());
    }
    Err(Rejected::Forbidden {
        what: "the network has no subnet".to_owned(),
        why: "none was chosen".to_owned(),
        hint: String::new(),
    })
}

pub(super) fn in_use(network: &Network, users: Vec<String>) -> Rejected {
    Rejected::InUse { kind: "network".to_owned(), name: network.spec.name.clone(), users }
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
