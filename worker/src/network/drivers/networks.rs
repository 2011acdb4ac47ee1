//! Networks at the drivers of this node.

use std::net::IpAddr;

use ipnet::IpNet;
use weft_model::{
    Network, NetworkId,
    assignments::{NetworkItem, PluginItem, Segment},
    spec::Scope,
};

use super::{
    Line, NetworkDrivers, notify,
    records::NetworkRecord,
    replies::NetworkCapabilities,
    requests::{NetworkOptions, Pool, Request},
};
use crate::plugins::{Error, Plugin};

pub(crate) struct PluginNetwork {
    pub(super) id: NetworkId,
    pub(super) name: String,
    pub(super) driver: PluginItem,
    /// Prefix and gateway of each subnet.
    pub(super) subnets: Vec<(IpNet, IpAddr)>,
    pub(super) internal: bool,
    pub(super) is_local: bool,
}

impl PluginNetwork {
    pub(crate) fn of(network: &Network) -> Option<Self> {
        Some(Self {
            id: network.id,
            name: network.spec.name.clone(),
            driver: PluginItem::of(network)?,
            subnets: network.subnets.iter().map(|it| (it.cidr, it.gateway)).collect(),
            internal: network.spec.internal,
            is_local: network.spec.scope() == Scope::Local,
        })
    }

    pub(super) fn of_item(id: NetworkId, item: &NetworkItem) -> Option<Self> {
        let Some(Segment::Plugin(driver)) = &item.segment else { return None };
        Some(Self {
            id,
            name: item.name.clone(),
            driver: driver.clone(),
            subnets: item.subnets.clone(),
            internal: item.internal,
            is_local: false,
        })
    }

    fn record(&self, is_created: bool) -> NetworkRecord {
        NetworkRecord {
            plugin: self.driver.name.clone(),
            id: self.id,
            name: self.name.clone(),
            is_local: self.is_local,
            is_global: self.driver.global,
            is_created,
        }
    }

    /// Returns the request of `CreateNetwork` or `AllocateNetwork`, which differ in their options.
    pub(super) fn request<'a>(&'a self, options: NetworkOptions<'a>) -> Request<'a> {
        let default = if self.is_local { "LocalDefault" } else { "GlobalDefault" };
        let pool = |(prefix, gateway): &(IpNet, IpAddr)| {
            let cidr = |address: &IpAddr| format!("{address}/{}", prefix.prefix_len());
            let auxiliary = self.driver.auxiliary.iter().filter(|(_, it)| prefix.contains(it));
            Pool {
                address_space: self.driver.space.as_deref().unwrap_or(default),
                pool: *prefix,
                gateway: cidr(gateway),
                aux_addresses: auxiliary.map(|(name, it)| (name, cidr(it))).collect(),
            }
        };
        let pools =
            |v6: bool| self.subnets.iter().filter(|(_, it)| it.is_ipv6() == v6).map(pool).collect();
        Request::Network { id: self.id.to_string(), options, ipv4: pools(false), ipv6: pools(true) }
    }

    fn options(&self) -> NetworkOptions<'_> {
        let has = |v6: bool| self.subnets.iter().any(|(_, gateway)| gateway.is_ipv6() == v6);
        let (generic, internal) = (&self.driver.options, self.internal);
        NetworkOptions::Create { generic, ipv4: has(false), ipv6: has(true), internal }
    }
}

impl NetworkDrivers {
    pub(crate) async fn is_global(&self, name: &str) -> Result<bool, Error> {
        let plugin = self.driver(name).await?;
        let reply = plugin.call("GetCapabilities", &()).await?;
        match plugin.parse::<NetworkCapabilities>(reply)?.scope.as_str() {
            "local" => Ok(false),
            "global" => Ok(true),
            _ => Err(plugin.error("GetCapabilities: the scope must be local or global")),
        }
    }

    /// Tells its driver of a network that is new in the node's own state.
    pub(crate) async fn create_local(&self, network: &PluginNetwork) -> Result<(), Error> {
        let mut line = self.line(&network.driver.name).await?;
        let plugin = self.driver(&network.driver.name).await?;
        let created = self.create_network(&plugin, network).await;
        line.note(created)
    }

    /// Prepares the removal of a local network. Its driver is told only of one that has a record.
    pub(crate) fn record_local(&self, network: &PluginNetwork) {
        let mut records = self.records();
        if records.network(network.id).is_none()
            && let Err(error) = records.save_network(&network.record(true))
        {
            tracing::warn!(%error, "failed to record the network of a plugin");
        }
        self.used.notify_one();
    }

    /// Tells its driver that a network is no longer in the node's own state.
    pub(crate) async fn remove_local(&self, network: &PluginNetwork) {
        self.settle(&network.driver.name).await;
    }

    /// Creates the network of an endpoint, unless the driver has it.
    pub(super) async fn ensure_network(
        &self,
        plugin: &Plugin,
        network: &PluginNetwork,
        line: &mut Line,
    ) -> Result<(), Error> {
        if self.records().network(network.id).map_or(network.is_local, |it| it.is_created) {
            return Ok(());
        }
        if network.driver.global && !self.records().has_global_network(&network.driver.name) {
            // The driver may have been restarted since its last network.
            line.nodes.clear();
            self.tell_nodes(&network.driver.name, line).await?;
        }
        self.create_network(plugin, network).await
    }

    async fn create_network(&self, plugin: &Plugin, network: &PluginNetwork) -> Result<(), Error> {
        let save = |is_created| {
            self.records().save_network(&network.record(is_created)).map_err(|it| plugin.error(it))
        };
        save(false)?;
        self.used.notify_one();
        match plugin.call("CreateNetwork", &network.request(network.options())).await {
            Ok(_) => save(true),
            Err(error @ Error::NoReply { .. }) => Err(error),
            Err(error) => {
                self.records().forget_network(network.id);
                Err(error)
            }
        }
    }

    pub(super) async fn delete_network(&self, plugin: &Plugin, id: NetworkId) -> Result<(), Error> {
        notify(plugin, "DeleteNetwork", &Request::RemoveNetwork { id: id.to_string() }).await?;
        self.records().forget_network(id);
        Ok(())
    }
}
