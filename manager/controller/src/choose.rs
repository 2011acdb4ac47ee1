//! VNIs and subnets for new networks: pure functions of the state.

use std::{collections::BTreeSet, net::Ipv4Addr};

use ipnet::{IpNet, Ipv4Net};
use sha2::{Digest as _, Sha256};
use weft_ipam::{choose_subnet, choose_vni, is_default_route, overlaps, unique_local};
use weft_model::{
    Cluster, ClusterId, Rejected, State, Subnet,
    object::ClusterSpec,
    spec::{NetworkSpec, PoolSpec},
};

/// Takes the place of the default pool if the nodes' own network may use all of that. The range is
/// neither routed nor used for private networks (RFC 2544).
const SPARE_POOL: IpNet = IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(198, 18, 0, 0), 16));
/// Usual prefix length of a cloud or office network, of which a node sees only its own subnet.
const SITE_PREFIX: u8 = 16;

pub fn vni(state: &State, cluster: &Cluster) -> Result<u32, Rejected> {
    let used: BTreeSet<u32> = state.networks().filter_map(|network| network.vni).collect();
    choose_vni(&used, cluster.last_vni).map_err(|full| Rejected::Exhausted {
        pool: "VNIs".to_owned(),
        detail: format!("{} of {} in use", full.used, full.size),
        hint: "remove unused networks: weft network prune".to_owned(),
    })
}

/// Returns the subnets of a new network. The given subnets determine its address families; `ipv6`
/// adds a unique local subnet if none was given; without any it gets one from the cluster's pools.
pub fn subnets(
    state: &State,
    cluster: &Cluster,
    spec: &NetworkSpec,
) -> Result<Vec<Subnet>, Rejected> {
    if spec.wants_ipv6() && state.nodes().all(|node| node.description.no_ipv6) {
        return Err(Rejected::no_ipv6(&spec.name, "no node has IPv6 in its kernel"));
    }
    let mut chosen: Vec<Subnet> = Vec::new();
    let given = |pool: &&PoolSpec| pool.subnet.is_some();
    for pool in spec.pools.iter().filter(given) {
        if let Some(cidr) = pool.subnet {
            // All nodes have a route to the prefix of their own segment, and so may a plugin's.
            if !spec.on_segment() && spec.plugin.is_none() {
                refuse_used(state, cidr)?;
            }
            chosen.push(subnet(cidr, pool));
        }
    }
    let has = |chosen: &[Subnet], v6: bool| chosen.iter().any(|s| s.cidr.addr().is_ipv6() == v6);
    // A pool without a subnet requests an IPv4 subnet.
    let wants_v4 = chosen.is_empty() || spec.pools.iter().any(|pool| pool.subnet.is_none());
    if wants_v4 && !has(&chosen, false) {
        chosen.push(subnet(from_pools(state, cluster, &chosen)?, &PoolSpec::default()));
    }
    if spec.ipv6 && !has(&chosen, true) {
        chosen.push(subnet(local_v6(state, cluster.id, &chosen)?, &PoolSpec::default()));
    }
    Ok(chosen)
}

/// Completes a subnet with default values.
fn subnet(cidr: IpNet, pool: &PoolSpec) -> Subnet {
    let taken: BTreeSet<_> = pool.auxiliary.values().copied().collect();
    // As in Docker, the first address that is not an auxiliary one.
    let first =
        || cidr.hosts().find(|address| *address != cidr.network() && !taken.contains(address));
    Subnet {
        cidr,
        gateway: pool.gateway.or_else(first).unwrap_or_else(|| cidr.addr()),
        range: pool.range.unwrap_or(cidr),
        auxiliary: pool.auxiliary.clone(),
        cursor: None,
        resting: std::collections::BTreeMap::new(),
    }
}

/// Refuses a subnet that nodes already have a route to, which it would hide.
fn refuse_used(state: &State, cidr: IpNet) -> Result<(), Rejected> {
    let routes = used_by_nodes(state).map(|found| ("the routes or resolvers", found));
    let mut used = routes.chain(addresses_of_nodes(state).map(|found| ("the addresses", found)));
    used.find(|(_, (prefix, _))| overlaps(*prefix, cidr)).map_or(Ok(()), |(what, (other, name))| {
        Err(Rejected::Overlap { subnet: cidr, other, owner: format!("{what} of node {name}") })
    })
}

/// Returns the addresses of the nodes, with their names. An address with the prefix /32 is in none
/// of its node's routes.
fn addresses_of_nodes(state: &State) -> impl Iterator<Item = (IpNet, &str)> {
    state
        .nodes()
        .map(|node| &node.description)
        .flat_map(|node| node.ips().map(|ip| (ip.into(), node.hostname.as_str())))
}

/// Returns the ranges in which the nodes probably have neighbours behind a router. The members of a
/// network could not reach those in its subnet.
fn surroundings(state: &State) -> impl Iterator<Item = IpNet> {
    let own = addresses_of_nodes(state).map(|(net, _)| net.addr()).filter(|ip| ip.is_ipv4());
    let sites = own.map(|ip| IpNet::new_assert(ip, SITE_PREFIX).trunc());
    state.nodes().flat_map(|node| node.description.wide_routes.iter().copied()).chain(sites)
}

/// Returns the prefixes of the nodes' routes and resolvers, with the nodes' names. Nodes of earlier
/// versions also report the two halves of a default route.
fn used_by_nodes(state: &State) -> impl Iterator<Item = (IpNet, &str)> {
    let used = state.nodes().flat_map(|node| {
        let prefixes = node.description.used_prefixes.iter();
        prefixes.map(|prefix| (*prefix, node.description.hostname.as_str()))
    });
    used.filter(|(prefix, _)| !is_default_route(*prefix))
}

/// Returns all prefixes that a new subnet must not overlap.
pub fn in_use(state: &State, chosen: &[Subnet]) -> Vec<IpNet> {
    let networks = state.networks().flat_map(|network| network.subnets.iter());
    let nodes = used_by_nodes(state).chain(addresses_of_nodes(state)).map(|(prefix, _)| prefix);
    // Joined, the adjacent subnets of a thousand networks are a few prefixes to search.
    IpNet::aggregate(&networks.chain(chosen).map(|subnet| subnet.cidr).chain(nodes).collect())
}

fn from_pools(state: &State, cluster: &Cluster, chosen: &[Subnet]) -> Result<IpNet, Rejected> {
    let (pools, length) = (&cluster.spec.pools, cluster.spec.subnet_size);
    let used = in_use(state, chosen);
    let avoided: Vec<IpNet> = surroundings(state).chain(used.iter().copied()).collect();
    let spare = (*pools == ClusterSpec::default().pools).then_some(SPARE_POOL);
    let preferred: Vec<IpNet> = pools.iter().copied().chain(spare).collect();
    let found = choose_subnet(&preferred, length, &avoided);
    found.or_else(|_| choose_subnet(pools, length, &used)).map_err(|full| Rejected::Exhausted {
        pool: format!("default address pool {}", full.pool),
        detail: format!("no free /{length}: {} in the way", obstacles(state, pools)),
        hint: "remove unused networks (weft network prune), or give a --subnet outside \
               of the pool"
            .to_owned(),
    })
}

/// Describes what occupies the pools: a route to a whole pool by name, everything else by number.
fn obstacles(state: &State, pools: &[IpNet]) -> String {
    let covers = |prefix: &IpNet| pools.iter().any(|pool| prefix.contains(pool));
    match used_by_nodes(state).find(|(prefix, _)| covers(prefix)) {
        Some((prefix, name)) => format!("the route of node {name} to {prefix} is"),
        None => format!(
            "{} networks, and the routes of {} nodes, are",
            state.networks().count(),
            state.nodes().count()
        ),
    }
}

/// Returns the first free /64 of the cluster's own unique local prefix (RFC 4193). The prefix's
/// global ID is a hash of the cluster ID, so that it differs between clusters.
fn local_v6(state: &State, cluster: ClusterId, chosen: &[Subnet]) -> Result<IpNet, Rejected> {
    let digest = Sha256::digest(cluster.to_string().as_bytes());
    let mut global = [0; 8];
    // 40 bits, RFC 4193 section 3.1.
    global[3..].copy_from_slice(&digest[..5]);
    let global = u64::from_be_bytes(global);
    let used = in_use(state, chosen);
    let free = |subnet: &IpNet| !used.iter().any(|other| overlaps(*other, *subnet));
    (0..=u16::MAX).map(|subnet| unique_local(global, subnet)).find(free).ok_or_else(|| {
        Rejected::Exhausted {
            pool: "the cluster's IPv6 /48".to_owned(),
            detail: "all of its /64 are in use".to_owned(),
            hint: "give a --subnet".to_owned(),
        }
    })
}
