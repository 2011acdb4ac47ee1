//! Endpoints of sandboxes at their drivers.

use std::{collections::BTreeSet, path::Path};

use ipnet::IpNet;
use serde_json::Value;
use tokio::task::spawn_blocking;
use weft_model::{
    AttachmentId, State,
    object::{Endpoint, Holder, PortBinding},
    spec::Protocol,
};
use weft_overlay::{
    Mac, NetnsRef,
    kernel::moved::{self, Interface},
};
use weft_proto::v1;

use super::records::{EndpointRecord, Stage, owner_of};
use super::replies::{CreatedEndpoint, Joined};
use super::requests::{Addresses, ExposedPort, MappedPort, Ports, Request, Step};
use super::{Line, NetworkDrivers, PluginNetwork, notify};
use crate::network::desired::{AssignmentIndex, with_prefixes};
use crate::plugins::{Error, Plugin};
use crate::{host::netns, network::desired::own::prefixed};

/// An interface that a sandbox needs from a driver.
pub(crate) struct PluginEndpoint {
    id: AttachmentId,
    network: PluginNetwork,
    interface: Interface,
    /// Whether the user has chosen the MAC address, so that the driver cannot.
    keeps_mac: bool,
    /// Published ports, which a driver with a gateway provides.
    pub(crate) ports: Vec<PortBinding>,
}

impl PluginEndpoint {
    /// Returns an attachment to a network of the cluster, if its driver is a plugin.
    pub(crate) fn of_cluster(
        cluster: &AssignmentIndex<'_>,
        id: AttachmentId,
        ifname: &str,
    ) -> Option<Self> {
        let (member, item) = cluster.member(id)?;
        let network = PluginNetwork::of_item(member.network, item)?;
        Some(Self::new(id, network, ifname, member.mac, with_prefixes(&member.addresses, item)))
    }

    /// Returns an attachment to a network of this node, if its driver is a plugin.
    pub(crate) fn of_node(own: &State, endpoint: &Endpoint) -> Option<Self> {
        let (id, ifname) = (endpoint.attachment, &endpoint.ifname);
        let attachment = own.attachment(id)?;
        let network = own.network(attachment.network)?;
        let addresses = prefixed(&attachment.addresses, network);
        let new = Self::new(id, PluginNetwork::of(network)?, ifname, attachment.mac, addresses);
        Some(Self { keeps_mac: endpoint.spec.mac.is_some(), ..new })
    }

    fn new(
        id: AttachmentId,
        network: PluginNetwork,
        ifname: &str,
        mac: [u8; 6],
        addresses: Vec<IpNet>,
    ) -> Self {
        let (name, mac) = (ifname.to_owned(), Mac(mac));
        let interface = Interface { name, mac, addresses, routes: Vec::new() };
        Self { id, network, interface, keeps_mac: false, ports: Vec::new() }
    }

    fn options(&self) -> Ports {
        let number = |port: &PortBinding| match port.protocol {
            Protocol::Tcp => libc::IPPROTO_TCP,
            Protocol::Udp => libc::IPPROTO_UDP,
            Protocol::Sctp => libc::IPPROTO_SCTP,
        };
        let mapped = self.ports.iter().map(|it| MappedPort {
            proto: number(it),
            ip: "",
            port: it.port,
            host_ip: it.host_ip,
            host_port: it.host_port,
            host_port_end: it.host_port,
        });
        let exposed: BTreeSet<_> = self.ports.iter().map(|it| (number(it), it.port)).collect();
        let exposed = exposed.into_iter().map(|(proto, port)| ExposedPort { proto, port });
        Ports { mapped: mapped.collect(), exposed: exposed.collect() }
    }

    fn addresses(&self) -> Addresses {
        let address = |v6: bool| {
            let found = self.interface.addresses.iter().find(|net| net.addr().is_ipv6() == v6);
            found.map(ToString::to_string).unwrap_or_default()
        };
        let mac_address = self.interface.mac.to_string();
        Addresses { address: address(false), address_ipv6: address(true), mac_address }
    }
}

impl NetworkDrivers {
    /// Joins and leaves networks until a sandbox has these endpoints of drivers and no others.
    pub(crate) async fn sync(
        &self,
        holder: Holder,
        netns: &Path,
        wanted: &[PluginEndpoint],
    ) -> Result<(), Error> {
        self.leave_all_but(holder, wanted).await;
        for endpoint in wanted {
            if !self.records().is_joined(endpoint.id) {
                self.join(holder, netns, endpoint).await?;
            }
        }
        Ok(())
    }

    /// Corrects the description of a connection by the choices of its driver.
    pub(crate) fn describe(&self, shown: &mut v1::ContainerNetwork) {
        let records = self.records();
        let Some(record) = shown.endpoint_id.parse().ok().and_then(|id| records.joined(id)) else {
            return;
        };
        shown.interface.clone_from(&record.ifname);
        shown.mac_address = record.mac.map(|mac| mac.to_string()).unwrap_or_default();
    }

    /// Removes all endpoints of a sandbox. A driver that does not answer is told later.
    pub(crate) async fn leave(&self, holder: Holder) {
        self.leave_all_but(holder, &[]).await;
    }

    async fn leave_all_but(&self, holder: Holder, kept: &[PluginEndpoint]) {
        let mut records = self.records().endpoints_of(&owner_of(holder));
        records.retain(|it| it.source.is_some() && !kept.iter().any(|kept| kept.id == it.endpoint));
        let mut plugins = BTreeSet::new();
        for record in records {
            if let Some(source) = record.source.clone().filter(|_| record.is_joined()) {
                move_out(source, &record).await;
            }
            if let Err(error) = self.records().end(record.endpoint) {
                tracing::warn!(%error, "failed to record the end of an endpoint");
            }
            plugins.insert(record.plugin);
        }
        for plugin in &plugins {
            self.settle(plugin).await;
        }
    }

    async fn join(
        &self,
        holder: Holder,
        netns: &Path,
        wanted: &PluginEndpoint,
    ) -> Result<(), Error> {
        let name = &wanted.network.driver.name;
        let mut line = self.line(name).await?;
        if self.records().is_joined(wanted.id) {
            return Ok(());
        }
        let joined = self.join_in_turn(holder, netns, wanted, &mut line).await;
        if joined.as_ref().is_err_and(|error| !matches!(error, Error::NoReply { .. })) {
            let undone = self.remove_unused(name).await;
            // The first error is the cause.
            let _ = line.note(undone);
        }
        line.note(joined)
    }

    async fn join_in_turn(
        &self,
        holder: Holder,
        netns: &Path,
        wanted: &PluginEndpoint,
        line: &mut Line,
    ) -> Result<(), Error> {
        let name = &wanted.network.driver.name;
        let plugin = self.driver(name).await?;
        let (identity, _) = netns::inspect(netns, None).map_err(|error| plugin.error(error))?;
        // An earlier endpoint may have had the same ID or address.
        self.remove_unused(name).await?;
        self.ensure_network(&plugin, &wanted.network, line).await?;
        let mut record = EndpointRecord {
            owner: owner_of(holder),
            plugin: name.clone(),
            network: wanted.network.id,
            endpoint: wanted.id,
            netns: netns.to_owned(),
            identity,
            ifname: wanted.interface.name.clone(),
            source: None,
            mac: None,
            stage: Stage::Unknown,
            has_gateway: false,
            way_out: None,
        };
        self.used.notify_one();
        let request = Step::Create { options: wanted.options(), interface: wanted.addresses() };
        let reply =
            self.advance(&plugin, &mut record, Stage::Created, "CreateEndpoint", request).await?;
        // Weft needs nothing of this reply, so a malformed one is no reason to fail.
        let created: CreatedEndpoint = plugin.parse(reply).unwrap_or_default();
        record.mac = Mac::parse(&created.interface.mac_address).filter(|_| !wanted.keeps_mac);
        let request = Step::Join { options: wanted.options(), sandbox_key: netns };
        let reply = self.advance(&plugin, &mut record, Stage::Joined, "Join", request).await?;
        let reply: Joined = plugin.parse(reply)?;
        let (source, prefix) = (&reply.interface_name.src_name, &reply.interface_name.dst_prefix);
        let chosen = self.records().choose_ifname(&record.owner, prefix);
        if source.is_empty() {
            record.ifname.clear();
        } else if let Some(name) = chosen {
            record.ifname = name;
        }
        let lent = self.lend(&plugin, &mut record, wanted, source, &reply).await;
        if lent.is_err() {
            move_out(source.clone(), &record).await;
            // A record that stays on disk ends with its namespace.
            let _ = self.records().end(record.endpoint);
        }
        lent
    }

    /// Moves the driver's interface, if any, into the sandbox, and gives the sandbox a way out.
    async fn lend(
        &self,
        plugin: &Plugin,
        record: &mut EndpointRecord,
        wanted: &PluginEndpoint,
        source: &str,
        reply: &Joined,
    ) -> Result<(), Error> {
        let internal = wanted.network.internal;
        let routes = reply.routes(internal);
        let routes = routes.ok_or_else(|| plugin.error("Join: invalid route or gateway"))?;
        record.has_gateway =
            routes.iter().any(|(to, _)| to.prefix_len() == 0 && to.addr().is_ipv4());
        let (name, mac) = (record.ifname.clone(), record.mac.unwrap_or(wanted.interface.mac));
        let interface = Interface { name, mac, routes, ..wanted.interface.clone() };
        let (link, netns) = (source.to_owned(), NetnsRef(record.netns.clone()));
        let configure = move || {
            if link.is_empty() {
                return moved::add_routes(&netns, &interface.routes).map(|()| None);
            }
            moved::move_in(&link, &netns, &interface)?;
            Ok(moved::mac_of(&netns, &interface.name))
        };
        let done = spawn_blocking(configure).await.map_err(|error| plugin.error(error))?;
        record.mac = done.map_err(|error| plugin.error(error))?;
        if record.has_gateway {
            let (method, request) =
                ("ProgramExternalConnectivity", Step::Program { options: wanted.options() });
            match self.advance(plugin, record, Stage::Programmed, method, request).await {
                // The method is optional, and some drivers refuse what they do not know.
                Ok(_) | Err(Error::Unimplemented { .. }) => {}
                Err(Error::Refused { .. }) if wanted.ports.is_empty() => {}
                Err(error) => return Err(error),
            }
        }
        let mut records = self.records();
        if !record.has_gateway && !internal && !reply.disable_gateway_service {
            let address = records.choose_way_out(&record.owner);
            let full = || plugin.error("the node's bridge for networks without a gateway is full");
            record.way_out = Some(address.ok_or_else(full)?);
        }
        record.source = Some(source.to_owned());
        records.save_endpoint(record).map_err(|error| plugin.error(error))
    }

    /// Makes a call that a later one has to undo, and records it unless it has certainly failed.
    async fn advance(
        &self,
        plugin: &Plugin,
        record: &mut EndpointRecord,
        stage: Stage,
        method: &str,
        request: Step<'_>,
    ) -> Result<Value, Error> {
        let before = std::mem::replace(&mut record.stage, stage);
        self.records().save_endpoint(record).map_err(|error| plugin.error(error))?;
        let reply = plugin.call(method, &with_ids(Some(request), record)).await;
        if reply.as_ref().is_err_and(|error| !matches!(error, Error::NoReply { .. })) {
            record.stage = before;
            self.records().save_endpoint(record).map_err(|error| plugin.error(error))?;
        }
        reply
    }

    /// Undoes the calls for an endpoint, last to first.
    pub(super) async fn delete_endpoint(
        &self,
        plugin: &Plugin,
        mut record: EndpointRecord,
    ) -> Result<(), Error> {
        loop {
            let (method, next) = match record.stage {
                Stage::Programmed => ("RevokeExternalConnectivity", Stage::Joined),
                Stage::Joined => ("Leave", Stage::Created),
                Stage::Created => ("DeleteEndpoint", Stage::Unknown),
                Stage::Unknown => break,
            };
            notify(plugin, method, &with_ids(None, &record)).await?;
            record.stage = next;
            // A full disk must not prevent the removal; at worst a call is repeated.
            let _ = self.records().save_endpoint(&record);
        }
        self.records().forget_endpoint(&record);
        Ok(())
    }
}

fn with_ids<'a>(step: Option<Step<'a>>, record: &EndpointRecord) -> Request<'a> {
    let (network, endpoint) = (record.network.to_string(), record.endpoint.to_string());
    Request::Endpoint { step, network, endpoint }
}

/// Returns an interface to the host, where its driver expects it.
async fn move_out(source: String, record: &EndpointRecord) {
    if source.is_empty() {
        return;
    }
    let (netns, name) = (NetnsRef(record.netns.clone()), record.ifname.clone());
    // Fails if the interface is gone.
    let _ = spawn_blocking(move || moved::move_out(&source, &netns, &name)).await;
}
