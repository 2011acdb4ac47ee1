//! Networks that users create on this node.

use std::{sync::Arc, time::Duration};

use ipnet::IpNet;
use sha2::{Digest as _, Sha256};
use weft_ipam::{default_pools, is_default_route};
use weft_model::{
    Command, NetworkId, Rejected, State, Subnet,
    command::Named,
    object::Allocation,
    spec::{Driver, NetworkSpec},
    state::SubnetConstraints,
};
use weft_proto::allocator::Allocator as _;

use super::{LocalEngine, ProposeError, devices, error::CallError};
use crate::host::facts::{self, FactError, Used};
use crate::network::{defaults::Defaults, desired::AssignmentIndex, drivers::PluginNetwork};

/// File with the machine ID, from which unique local IPv6 prefixes are derived.
const MACHINE_ID: &str = "/etc/machine-id";
/// How long the managers may take to tell whether a name is in use. A node's own networks do not
/// depend on them.
const NAME_CHECK: Duration = Duration::from_secs(3);

/// Prefixes that a new subnet must not overlap, with their owners.
#[derive(Clone, Default)]
pub(super) struct UsedPrefixes {
    /// Never to be overlapped.
    pub(super) by: Vec<(IpNet, String)>,
    /// Avoided only while other subnets are free.
    wide: Vec<(IpNet, String)>,
}

impl UsedPrefixes {
    pub(super) fn by_host() -> Result<Self, FactError> {
        let Used { taken, wide } = facts::used()?;
        Ok(Self { by: taken.into_iter().collect(), wide: wide.into_iter().collect() })
    }
}

/// Chooses the subnets that the user has not specified.
pub(super) fn choose(
    state: &State,
    spec: &NetworkSpec,
    defaults: &Defaults,
    taken: &UsedPrefixes,
) -> Result<Vec<Subnet>, Rejected> {
    let pools = if defaults.pools.is_empty() { default_pools() } else { defaults.pools.clone() };
    let global_id = global_id();
    let clear_of = |used: &[_]| {
        state.choose_local_subnets(spec, SubnetConstraints { pools: &pools, global_id, used })
    };
    let all = [taken.by.as_slice(), &taken.wide].concat();
    clear_of(&all).or_else(|_| clear_of(&taken.by))
}

/// Returns the 40-bit global ID of this host (RFC 4193 section 3.1).
fn global_id() -> u64 {
    let text = std::fs::read_to_string(MACHINE_ID).unwrap_or_default();
    let digest = Sha256::digest(format!("weft {text}"));
    let mut bytes = [0; 8];
    bytes[3..].copy_from_slice(&digest[..5]);
    u64::from_be_bytes(bytes)
}

impl LocalEngine {
    /// Creates a network and returns when its device exists.
    pub async fn create_network(
        &self,
        request: Option<Named>,
        spec: NetworkSpec,
    ) -> Result<NetworkId, CallError> {
        spec.check().map_err(Rejected::from)?;
        let repeated = request.as_ref().is_some_and(|n| self.state().repeated(n).is_some());
        if !repeated {
            if let Some(other) = self.cluster_network(&spec.name).await {
                let (kind, name) = ("network".to_owned(), spec.name);
                return Err(Rejected::Exists { kind, name, id: other.short() }.into());
            }
            devices::check_new(&spec)?;
            if let Some(name) = &spec.plugin
                && self.context.drivers.is_global(name).await.map_err(Rejected::from)?
            {
                return Err(CallError::GlobalDriver(name.clone()));
            }
            if spec.wants_ipv6() && !facts::has_ipv6() {
                return Err(
                    Rejected::no_ipv6(&spec.name, "the kernel of this host has none").into()
                );
            }
        }
        let used = self.used(&spec)?;
        let (id, defaults) = (NetworkId::from_bytes(rand::random()), self.defaults.clone());
        let allocated = if repeated { None } else { self.allocate(id, &spec, &used).await? };
        let releases = allocated.as_ref().map(|(_, it)| it.releases(id)).unwrap_or_default();
        let made = self.store.propose(request, move |state| {
            // Checked before the subnets: a duplicate name is the clearer error.
            state.refuse_taken(id, &spec)?;
            if let Some((subnets, allocation)) = allocated {
                let (vni, allocation) = (None, Arc::new(allocation));
                return Ok(vec![Command::CreatePluginNetwork {
                    id,
                    spec,
                    vni,
                    subnets,
                    allocation,
                }]);
            }
            let subnets = choose(state, &spec, &defaults, &used)?;
            Ok(vec![Command::CreateNetwork { id, spec, vni: None, subnets }])
        });
        let made = made.await;
        if matches!(made, Err(ProposeError::Rejected(_))) {
            self.context.drivers.undo(&releases).await;
        }
        let made = made?;
        let id = made.applied.id.parse().unwrap_or(id);
        let new = made.state.network(id).filter(|_| !repeated);
        if let Some(network) = new.and_then(|it| PluginNetwork::of(it))
            && let Err(error) = self.context.drivers.create_local(&network).await
        {
            self.store.propose(None, move |_| Ok(vec![Command::RemoveNetwork { id }])).await?;
            return Err(Rejected::from(error).into());
        }
        self.wait_reconciled(made.state.revision()).await;
        Ok(id)
    }

    /// Requests the subnets of a new network, if it has an address management driver.
    async fn allocate(
        &self,
        id: NetworkId,
        spec: &NetworkSpec,
        used: &UsedPrefixes,
    ) -> Result<Option<(Vec<Subnet>, Allocation)>, CallError> {
        let Some(plugin) = &spec.ipam_driver else { return Ok(None) };
        // A removed network may have had the same pool.
        self.release_to(plugin).await?;
        let state = self.state();
        state.refuse_taken(id, spec)?;
        let subnets = choose(&state, spec, &self.defaults, used)?;
        let mut taken = self.prefixes();
        taken.extend(used.by.iter().map(|(prefix, _)| *prefix).filter(|it| !is_default_route(*it)));
        Ok(Some(self.context.drivers.allocate(id, spec, subnets, &taken).await?))
    }

    /// Returns the cluster's network of this name, as far as the node can find out.
    async fn cluster_network(&self, name: &str) -> Option<NetworkId> {
        if !self.is_member() {
            return None;
        }
        let assigned = self.context.assigned.borrow().1.clone();
        let Ok(answer) = tokio::time::timeout(NAME_CHECK, self.backend.network(name)).await else {
            let mut known = AssignmentIndex::new(&assigned).networks.into_iter();
            return known.find(|(_, it)| it.name.eq_ignore_ascii_case(name)).map(|(id, _)| id);
        };
        // The managers also find a network by the beginning of its ID.
        let found = answer?;
        found
            .id
            .parse()
            .ok()
            .filter(|_| found.spec.is_some_and(|it| it.name.eq_ignore_ascii_case(name)))
    }

    /// Returns the prefixes that the host already uses. A network on a host device may overlap
    /// them.
    fn used(&self, spec: &NetworkSpec) -> Result<UsedPrefixes, CallError> {
        match spec.driver {
            Driver::Macvlan | Driver::Ipvlan => return Ok(UsedPrefixes::default()),
            Driver::Plugin if !spec.pools.is_empty() => return Ok(UsedPrefixes::default()),
            Driver::Ovs if spec.ovs_bridge().is_some() => return Ok(UsedPrefixes::default()),
            Driver::Bridge
            | Driver::Ovs
            | Driver::Overlay
            | Driver::Host
            | Driver::Null
            | Driver::Plugin => {}
        }
        let mut used = UsedPrefixes::by_host()?;
        used.by.extend(self.cluster_subnets());
        let state = self.store.state();
        let links = state
            .point_to_point_links()
            .map(|link| (link.subnet(), "a point-to-point link".to_owned()));
        used.by.extend(links);
        // An existing network is reported by its name, not by the route of its device.
        used.by.retain(|(prefix, _)| {
            let mut own = state.networks().flat_map(|network| &network.subnets);
            !own.any(|subnet| subnet.cidr == *prefix)
        });
        Ok(used)
    }

    /// Returns the subnets of the known cluster networks, with their owners.
    pub(super) fn cluster_subnets(&self) -> Vec<(IpNet, String)> {
        let assigned = self.context.assigned.borrow().1.clone();
        let mut subnets = Vec::new();
        for network in AssignmentIndex::new(&assigned).networks.values() {
            let owner = format!("cluster network {}", network.name);
            subnets.extend(network.subnets.iter().map(|(cidr, _)| (*cidr, owner.clone())));
        }
        subnets
    }

    /// Removes an unused network and returns when its device is gone.
    pub async fn remove_network(
        &self,
        request: Option<Named>,
        text: String,
    ) -> Result<String, CallError> {
        let network = self.state().network_named(&text).ok().cloned();
        let of_plugin = network.as_deref().and_then(PluginNetwork::of);
        of_plugin.iter().for_each(|network| self.context.drivers.record_local(network));
        let removed = self.store.propose(request, move |state| {
            let id = state.network_named(&text)?.id;
            Ok(vec![Command::RemoveNetwork { id }])
        });
        let removed = removed.await?;
        if let Some(network) = &of_plugin {
            self.context.drivers.remove_local(network).await;
        }
        if let Some(plugin) = network.and_then(|network| network.spec.ipam_driver.clone()) {
            // A failed release is repeated in the background.
            let _ = self.release_to(&plugin).await;
        }
        self.wait_reconciled(removed.state.revision()).await;
        Ok(removed.applied.id)
    }

    /// Removes all unused networks and returns their names.
    pub async fn prune_networks(&self) -> Result<Vec<String>, CallError> {
        let state = self.store.state();
        let mut removed = Vec::new();
        for network in state.networks().filter(|network| !network.spec.is_predefined()) {
            let id = network.id;
            if !state.network_users(id).is_empty() {
                continue;
            }
            match self.remove_network(None, id.to_string()).await {
                Ok(_) => removed.push(network.spec.name.clone()),
                // Used or removed meanwhile.
                Err(CallError::Propose(ProposeError::Rejected(_))) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(removed)
    }

    /// Returns the subnets of this node's own networks and point-to-point links, which the cluster
    /// avoids.
    pub fn prefixes(&self) -> Vec<IpNet> {
        let state = self.store.state();
        let subnets = state.networks().flat_map(|network| &network.subnets);
        let links = state.point_to_point_links().map(|link| link.subnet());
        subnets.map(|subnet| subnet.cidr).chain(links).collect()
    }
}

pub(super) fn host_has_v6() -> bool {
    std::fs::read_to_string("/proc/thread-self/net/if_inet6").is_ok_and(|text| !text.is_empty())
}
