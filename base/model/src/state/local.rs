//! Subnets for node-local networks, and lookup of containers and networks by name or ID.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ipnet::IpNet;
use weft_ipam::{AddressPool, choose_local, choose_unique_local, is_default_route, overlaps};

use super::{State, not_found};
use crate::{
    object::{Container, Network, Subnet},
    rejected::Rejected,
    spec::{Driver, NetworkSpec, PoolSpec, escape},
};

/// Maximum number of candidates in an error message.
const CANDIDATES_SHOWN: usize = 5;
/// Maximum length of an unknown name in an error message.
const NAME_SHOWN: usize = 64;

/// Pools and constraints for the subnets of node-local networks.
#[derive(Clone, Copy, Debug)]
pub struct SubnetConstraints<'a> {
    /// Pools for automatically chosen subnets, in this order.
    pub pools: &'a [AddressPool],
    /// Global ID of the node (40 bits), for unique local prefixes.
    pub global_id: u64,
    /// Prefixes that the machine already reaches, with their owner: "the route of eth0".
    pub used: &'a [(IpNet, String)],
}

impl Subnet {
    /// Completes a subnet that the user may have given in part: the default gateway is the first
    /// address that is not auxiliary, as in Docker.
    pub fn of(cidr: IpNet, pool: &PoolSpec) -> Self {
        let taken: BTreeSet<_> = pool.auxiliary.values().collect();
        let first = || cidr.hosts().find(|ip| *ip != cidr.network() && !taken.contains(ip));
        Self {
            cidr,
            gateway: pool.gateway.or_else(first).unwrap_or_else(|| cidr.addr()),
            range: pool.range.unwrap_or(cidr),
            auxiliary: pool.auxiliary.clone(),
            cursor: None,
            resting: BTreeMap::new(),
        }
    }
}

impl State {
    /// Returns the subnets of a new node-local network. Given subnets determine its IP families;
    /// `ipv6` adds a unique local one if none is given. Without any subnet, one is chosen from the
    /// pools.
    ///
    /// # Errors
    /// [`Rejected::Overlap`] with a prefix that the machine already reaches, and
    /// [`Rejected::Exhausted`].
    pub fn choose_local_subnets(
        &self,
        spec: &NetworkSpec,
        around: SubnetConstraints<'_>,
    ) -> Result<Vec<Subnet>, Rejected> {
        if matches!(spec.driver, Driver::Host | Driver::Null) {
            return Ok(Vec::new());
        }
        let mut chosen: Vec<Subnet> = Vec::new();
        for pool in &spec.pools {
            if let Some(cidr) = pool.subnet {
                reject_used_subnet(cidr, around.used)?;
                chosen.push(Subnet::of(cidr, pool));
            }
        }
        let has =
            |chosen: &[Subnet], v6: bool| chosen.iter().any(|s| s.cidr.addr().is_ipv6() == v6);
        // A pool without a subnet requests an automatic one.
        let wants_v4 = chosen.is_empty() || spec.pools.iter().any(|pool| pool.subnet.is_none());
        if wants_v4 && !has(&chosen, false) {
            let used = self.used_prefixes(&chosen, around);
            let cidr = choose_local(around.pools, &used).map_err(exhausted)?;
            chosen.push(Subnet::of(cidr, &PoolSpec::default()));
        }
        if spec.ipv6 && !has(&chosen, true) {
            let used = self.used_prefixes(&chosen, around);
            let cidr = choose_unique_local(around.global_id, &used).map_err(exhausted)?;
            chosen.push(Subnet::of(cidr, &PoolSpec::default()));
        }
        Ok(chosen)
    }

    fn used_prefixes(&self, chosen: &[Subnet], around: SubnetConstraints<'_>) -> Vec<IpNet> {
        let networks = self.networks().flat_map(|network| network.subnets.iter());
        let used =
            around.used.iter().map(|(prefix, _)| *prefix).filter(|net| !is_default_route(*net));
        networks.chain(chosen).map(|subnet| subnet.cidr).chain(used).collect()
    }

    /// Returns a container by name (optionally with a leading `/`), ID or unique ID prefix.
    ///
    /// # Errors
    /// [`Rejected::NotFound`], and [`Rejected::Forbidden`] for an ambiguous ID prefix.
    pub fn container_named(&self, text: &str) -> Result<&Arc<Container>, Rejected> {
        let text = text.strip_prefix('/').unwrap_or(text);
        find("container", text, self.containers(), |container| {
            (container.id.to_string(), &container.spec.name)
        })
    }

    /// Returns a network by name, ID or unique ID prefix.
    pub fn network_named(&self, text: &str) -> Result<&Arc<Network>, Rejected> {
        let key = |network: &Arc<Network>| network.id.to_string();
        find("network", text, self.networks(), |network| (key(network), &network.spec.name))
    }
}

/// Rejects a subnet that the machine already reaches another way: it would become unreachable.
fn reject_used_subnet(cidr: IpNet, used: &[(IpNet, String)]) -> Result<(), Rejected> {
    let mut used = used.iter().filter(|(prefix, _)| !is_default_route(*prefix));
    match used.find(|(prefix, _)| overlaps(*prefix, cidr)) {
        Some((other, owner)) => {
            Err(Rejected::Overlap { subnet: cidr, other: *other, owner: owner.clone() })
        }
        None => Ok(()),
    }
}

fn exhausted(full: weft_ipam::Exhausted) -> Rejected {
    Rejected::Exhausted {
        pool: format!("default address pool {}", full.pool),
        detail: "all its subnets overlap networks or routes of this machine".to_owned(),
        hint: "remove unused networks (weft network prune), or give a --subnet outside \
               of the pool"
            .to_owned(),
    }
}

/// Returns the object with this ID, else the one with this name, else the only one with this ID
/// prefix.
fn find<'a, T>(
    kind: &str,
    text: &str,
    all: impl Iterator<Item = &'a Arc<T>>,
    key: impl Fn(&'a Arc<T>) -> (String, &'a String),
) -> Result<&'a Arc<T>, Rejected> {
    let all: Vec<_> = all.map(|object| (key(object), object)).collect();
    let by_id = all.iter().find(|((id, _), _)| id.eq_ignore_ascii_case(text));
    let by_name = || all.iter().find(|((_, name), _)| *name == text);
    if let Some((_, object)) = by_id.or_else(by_name) {
        return Ok(object);
    }
    // The empty text is a prefix of every ID.
    let begins: Vec<_> =
        all.iter().filter(|((id, _), _)| !text.is_empty() && id.starts_with(text)).collect();
    match begins[..] {
        [] => Err(not_found(kind, text.chars().take(NAME_SHOWN).collect::<String>())),
        [(_, object)] => Ok(object),
        _ => {
            let names = begins.iter().take(CANDIDATES_SHOWN);
            let names: Vec<_> = names
                .map(|((id, name), _)| format!("{name} ({})", &id[..crate::id::SHORT]))
                .collect();
            Err(Rejected::Forbidden {
                what: format!("{kind} {} is ambiguous", escape(text, NAME_SHOWN)),
                why: format!("it is a prefix of the IDs of {}", names.join(", ")),
                hint: "give a longer prefix or the name".to_owned(),
            })
        }
    }
}
