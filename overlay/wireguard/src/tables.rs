//! Lookup tables of the data path, derived from a configuration.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use boringtun::x25519::StaticSecret;

use crate::{
    Config, Identity, Key, Node, PeerIdentity,
    paths::{self, Usage, header::NUMBERS},
};

/// Most lanes of a node, which limits threads and sockets.
const MAX_LANES: usize = 64;
/// Longest name of a device, without the trailing zero (`IFNAMSIZ`).
const MAX_NAME: usize = 15;
/// Network identifiers have 24 bits (RFC 7348, section 5).
const MAX_VNI: u32 = (1 << 24) - 1;

/// A validated configuration with its lookup tables. Immutable.
#[derive(Debug, Default)]
pub struct Tables {
    pub config: Config,
    /// Identities of this node, in the order of the configuration.
    pub own: Vec<OwnIdentity>,
    /// Nodes with an interface on each network, which receive broadcasts.
    pub members_by_network: BTreeMap<u32, BTreeSet<u64>>,
    pub key_owners: BTreeMap<Key, u64>,
    pub nodes_by_address: BTreeMap<IpAddr, Vec<u64>>,
}

#[derive(Clone)]
pub struct OwnIdentity {
    /// Public half of its key.
    pub public: Key,
    /// Private half of its key.
    pub secret: StaticSecret,
    /// Address inside the tunnel.
    pub address: Ipv4Addr,
    /// UDP ports, one for each lane.
    pub ports: Vec<u16>,
}

/// Hides the private key.
impl std::fmt::Debug for OwnIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Own").field("address", &self.address).finish_non_exhaustive()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadConfig {
    #[error("identities must all have the same number of ports, from 1 to {MAX_LANES}")]
    Lanes,
    #[error("port {0} is zero or used twice")]
    Port(u16),
    #[error("an identity of node {0} has no port")]
    NoPort(u64),
    #[error("a key of node {0} is already in use")]
    Key(u64),
    #[error("invalid VXLAN network identifier {0}")]
    Vni(u32),
    #[error("device name {0:?} is invalid or used twice")]
    Device(String),
    #[error("node {0} cannot have a path")]
    Path(u64),
}

impl OwnIdentity {
    fn new(identity: &Identity) -> Self {
        let secret = StaticSecret::from(identity.private_key.0);
        let public = identity.private_key.public();
        Self { public, secret, address: identity.address, ports: identity.ports.clone() }
    }
}

impl Tables {
    /// Validates a configuration and derives the tables.
    pub fn new(config: Config) -> Result<Self, BadConfig> {
        let own: Vec<OwnIdentity> = config.identities.iter().map(OwnIdentity::new).collect();
        check_ports(&own)?;
        check_paths(&config)?;
        let key_owners = key_owners(&config, &own)?;
        let members_by_network = members_by_network(&config)?;
        let mut nodes_by_address: BTreeMap<IpAddr, Vec<u64>> = BTreeMap::new();
        for (number, node) in &config.nodes {
            nodes_by_address.entry(node.endpoint.to_canonical()).or_default().push(*number);
            for identity in node.identities.iter().filter(|_| config.paths.is_some()) {
                let detour = paths::detour(identity.address).into();
                nodes_by_address.entry(detour).or_default().push(*number);
            }
        }
        Ok(Self { config, own, members_by_network, key_owners, nodes_by_address })
    }

    pub fn lanes(&self) -> usize {
        self.own.first().map_or(0, |own| own.ports.len())
    }

    /// Returns the lane on which flows of `lane` reach a node, which may have fewer lanes.
    pub fn lane_towards(&self, node: &Node, lane: usize) -> usize {
        let theirs = node.identities.first().map_or(1, |identity| identity.ports.len());
        lane % self.lanes().min(theirs).max(1)
    }

    /// Returns whether `next` uses other keys than this for packets to a node that both have.
    pub fn sends_by_other_keys(&self, next: &Self) -> bool {
        let own = |tables: &Self| tables.own.first().map(|own| own.public);
        let first = |node: &Node| node.identities.first().map(|identity| identity.public_key);
        let nodes = &self.config.nodes;
        own(self) != own(next)
            || next.config.nodes.iter().any(|(number, node)| {
                nodes.get(number).is_some_and(|known| first(known) != first(node))
            })
    }

    /// Returns whether `next` lacks keys of ours or of other nodes.
    pub fn forgets_keys(&self, next: &Self) -> bool {
        self.own.iter().any(|own| next.own_of(&own.public).is_none())
            || self.key_owners.keys().any(|key| !next.key_owners.contains_key(key))
    }

    /// Returns the detour to a key of a node, and whether the node's own ports are tried.
    pub fn detour(&self, node: u64, identity: &PeerIdentity) -> Option<(SocketAddr, bool)> {
        let paths = self.config.paths.as_ref()?;
        let usage = paths.peers.get(&node)?.usage;
        let address = SocketAddr::from((paths::detour(identity.address), paths.port));
        usage.is_detour().then_some((address, usage == Usage::Fallback))
    }

    pub fn own_of(&self, public: &Key) -> Option<&OwnIdentity> {
        self.own.iter().find(|own| own.public == *public)
    }

    pub fn peer_of(&self, public: &Key) -> Option<(u64, &Node, &PeerIdentity)> {
        let number = self.key_owners.get(public)?;
        let node = self.config.nodes.get(number)?;
        let identity = node.identities.iter().find(|identity| identity.public_key == *public)?;
        Some((*number, node, identity))
    }
}

fn check_ports(own: &[OwnIdentity]) -> Result<(), BadConfig> {
    let lanes = own.first().map_or(1, |own| own.ports.len());
    let mut seen = BTreeSet::new();
    for own in own {
        if own.ports.len() != lanes || lanes == 0 || lanes > MAX_LANES {
            return Err(BadConfig::Lanes);
        }
        for port in &own.ports {
            if *port == 0 || !seen.insert(*port) {
                return Err(BadConfig::Port(*port));
            }
        }
    }
    Ok(())
}

fn check_paths(config: &Config) -> Result<(), BadConfig> {
    let Some(paths) = &config.paths else { return Ok(()) };
    if usize::from(paths.lanes) > paths::header::LANES {
        return Err(BadConfig::Lanes);
    }
    let is_wrong = |number: &&u64| **number >= NUMBERS || **number == paths.number;
    let wrong = paths.peers.keys().find(is_wrong).copied();
    let wrong = wrong.or((paths.number >= NUMBERS).then_some(paths.number));
    wrong.map_or(Ok(()), |number| Err(BadConfig::Path(number)))
}

fn key_owners(config: &Config, own: &[OwnIdentity]) -> Result<BTreeMap<Key, u64>, BadConfig> {
    let mut key_owners = BTreeMap::new();
    for (number, node) in &config.nodes {
        for identity in &node.identities {
            if identity.ports.is_empty() {
                return Err(BadConfig::NoPort(*number));
            }
            let key = identity.public_key;
            let ours = own.iter().any(|own| own.public == key);
            if ours || key_owners.insert(key, *number).is_some() {
                return Err(BadConfig::Key(*number));
            }
        }
    }
    Ok(key_owners)
}

fn members_by_network(config: &Config) -> Result<BTreeMap<u32, BTreeSet<u64>>, BadConfig> {
    let mut devices = BTreeSet::new();
    let mut members_by_network = BTreeMap::new();
    for (vni, network) in &config.networks {
        if *vni > MAX_VNI {
            return Err(BadConfig::Vni(*vni));
        }
        let name = &network.device;
        if name.is_empty() || name.len() > MAX_NAME || !devices.insert(name) {
            return Err(BadConfig::Device(name.clone()));
        }
        // A node whose key is not known yet is already in the networks, but not among the nodes.
        let nodes = network.members.values().map(|member| member.node);
        members_by_network
            .insert(*vni, nodes.filter(|node| config.nodes.contains_key(node)).collect());
    }
    Ok(members_by_network)
}
