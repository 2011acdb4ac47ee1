//! Docker plugins of nodes, and the resources that plugins keep for networks.

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::id::NetworkId;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodePlugin {
    /// Docker's name of the interface, such as [`Self::NETWORK`].
    pub kind: String,
    /// `NAME:TAG` for a managed plugin, otherwise the name of its socket.
    pub name: String,
}

impl NodePlugin {
    pub const NETWORK: &str = "Network";
    pub const VOLUME: &str = "Volume";

    /// Returns whether a driver in a spec refers to this plugin. The spec may omit the tag `latest`
    /// and may name Docker Hub.
    pub fn is(&self, kind: &str, driver: &str) -> bool {
        let name = driver.strip_prefix("docker.io/").unwrap_or(driver);
        let name = name.strip_prefix("library/").unwrap_or(name);
        self.kind == kind && (self.name == name || self.name.strip_suffix(":latest") == Some(name))
    }
}

/// Everything that plugins have allocated for a network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allocation {
    /// Present if the network's driver has scope global.
    pub driver: Option<DriverState>,
    /// One per subnet, if the network has an address management driver.
    pub pools: Vec<PluginPool>,
}

/// The reply of a network driver to `AllocateNetwork`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DriverState {
    pub plugin: String,
    /// Passed to the driver on each node.
    pub options: BTreeMap<String, String>,
}

/// A subnet of an address management driver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PluginPool {
    pub plugin: String,
    /// The driver's address space.
    pub space: String,
    /// The driver's name of the pool.
    pub id: String,
    pub cidr: IpNet,
    /// Gateway and auxiliary addresses that were requested from the driver.
    pub reserved: Vec<IpAddr>,
}

/// A resource that is no longer used, and that its plugin has yet to take back.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Release {
    pub plugin: String,
    pub network: NetworkId,
    pub resource: PluginResource,
}

/// A resource of a plugin. The variants are in the order of their release.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PluginResource {
    Network,
    Address { pool: String, address: IpAddr },
    Pool { pool: String },
}

impl Allocation {
    /// Returns the release of an address, if it is from a plugin.
    pub fn release_of(&self, network: NetworkId, address: IpAddr) -> Option<Release> {
        let pool = self.pools.iter().find(|pool| pool.cidr.contains(&address))?;
        let resource = PluginResource::Address { pool: pool.id.clone(), address };
        Some(Release { plugin: pool.plugin.clone(), network, resource })
    }

    /// Returns the releases that undo the allocation, in their order.
    pub fn releases(&self, network: NetworkId) -> Vec<Release> {
        let release =
            |plugin: &String, resource| Release { plugin: plugin.clone(), network, resource };
        let driver = self.driver.iter().map(|it| release(&it.plugin, PluginResource::Network));
        let reserved = self.pools.iter().flat_map(|pool| &pool.reserved);
        let addresses = reserved.filter_map(|address| self.release_of(network, *address));
        let pools = self
            .pools
            .iter()
            .map(|it| release(&it.plugin, PluginResource::Pool { pool: it.id.clone() }));
        driver.chain(addresses).chain(pools).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn driver_may_omit_the_default_tag_and_name_the_default_registry() {
        let plugin = |name: &str| NodePlugin { kind: "Network".into(), name: name.into() };
        for driver in ["acme/net", "acme/net:latest", "docker.io/acme/net"] {
            assert!(plugin("acme/net:latest").is(NodePlugin::NETWORK, driver), "{driver}");
        }
        assert!(!plugin("acme/net:2").is(NodePlugin::NETWORK, "acme/net"));
        assert!(!plugin("acme/net:2").is(NodePlugin::VOLUME, "acme/net:2"));
    }
}
