//! Translation of this node's own networks and containers for the data plane and for DNS. Pure.

use std::collections::{BTreeMap, BTreeSet};

use weft_dns::{NetworkNames, dns_client::Linked, in_stack};
use weft_model::{
    Container, ContainerId, Network as Object, NetworkId, PointToPointEnd, PointToPointLink,
    object::{Endpoint, Holder, PortBinding},
    spec::Driver,
};
use weft_overlay::{
    Bridge, Dataplane, Ipvlan, Kind, Macvlan, Network, Opening, Ovs, Publish, Subnet, names,
};

use super::names::host_keys;
use super::own::{device, has_names, network_has_names, ports, stack_of};
use super::{NetworkView, key_of, key_without_vni};

impl NetworkView<'_> {
    /// Adds this node's own networks, published ports and point-to-point links.
    pub(super) fn add_own(&self, plane: &mut Dataplane) {
        for network in self.own.networks() {
            if let Some(kind) = self.kind(network) {
                plane.networks.insert(key_without_vni(network.id), overlay_network(network, kind));
            }
        }
        plane.publish.extend(self.present().flat_map(|container| self.published(container)));
        plane.point_to_point = self
            .own
            .point_to_point_links()
            .map(|link| (link.id.to_string(), point_to_point_link(link)))
            .collect();
    }

    /// Returns the containers that have a sandbox.
    fn present(&self) -> impl Iterator<Item = &Container> {
        self.sandboxes.keys().filter_map(|holder| match holder {
            Holder::Container(id) => Some(self.own.container(*id)?.as_ref()),
            Holder::Task(_) | Holder::External(_) => None,
        })
    }

    fn has_sandbox(&self, id: ContainerId) -> bool {
        self.sandboxes.contains_key(&Holder::Container(id))
    }

    fn kind(&self, network: &Object) -> Option<Kind> {
        let spec = &network.spec;
        Some(match spec.driver {
            Driver::Bridge => Kind::Bridge(self.bridge(network)),
            Driver::Macvlan => Kind::Macvlan(Macvlan {
                parent: spec.parent().map(ToOwned::to_owned),
                mode: spec.macvlan_mode(),
            }),
            Driver::Ipvlan => Kind::Ipvlan(Ipvlan {
                parent: spec.parent().map(ToOwned::to_owned),
                mode: spec.ipvlan_mode(),
            }),
            Driver::Ovs => {
                let theirs = spec.ovs_bridge().map(ToOwned::to_owned);
                let owned = theirs.is_none();
                let bridge = theirs.unwrap_or_else(|| names::bridge(key_without_vni(network.id)));
                Kind::Ovs(Ovs { bridge, owned })
            }
            Driver::Overlay | Driver::Host | Driver::Null | Driver::Plugin => return None,
        })
    }

    fn bridge(&self, network: &Object) -> Bridge {
        let spec = &network.spec;
        // The bridge of the daemon's `--bridge`, if it is in effect.
        let theirs = spec.bridge_name().filter(|_| spec.is_predefined());
        let icc = spec.icc();
        Bridge {
            device: device(network),
            owned: theirs.is_none(),
            icc,
            masquerade: spec.masquerade(),
            openings: if icc { BTreeSet::new() } else { self.openings(network.id) },
        }
    }

    /// Returns what links allow on a bridge without communication between containers: the exposed
    /// and published ports of their targets.
    fn openings(&self, network: NetworkId) -> BTreeSet<Opening> {
        let mut openings = BTreeSet::new();
        for container in self.present() {
            let Some(endpoint) = container.endpoint_on(network) else { continue };
            for link in &endpoint.spec.links {
                let Some(target) = self.own.container(link.target) else { continue };
                let Some(there) = target.endpoint_on(network) else { continue };
                for &from in self.addresses(endpoint) {
                    for &to in
                        self.addresses(there).iter().filter(|to| to.is_ipv4() == from.is_ipv4())
                    {
                        let opening = |(port, protocol)| Opening { from, to, protocol, port };
                        openings.extend(ports(target).into_iter().map(opening));
                    }
                }
            }
        }
        openings
    }

    /// Returns the ports that the kernel publishes. The shim handles loopback addresses and ports
    /// that change the address family.
    fn published(&self, container: &Container) -> Vec<Publish> {
        let Some((network, targets)) = self.publish_target(container) else { return Vec::new() };
        let publish = |binding: &PortBinding| {
            let target = targets.iter().find(|t| t.is_ipv4() == binding.host_ip.is_ipv4())?;
            Some(Publish {
                protocol: binding.protocol,
                host: binding.host_ip,
                host_port: binding.host_port,
                network,
                target: *target,
                port: binding.port,
            })
        };
        let bindings = container.ports.iter().filter(|binding| !binding.host_ip.is_loopback());
        bindings.filter_map(publish).collect()
    }

    /// Returns the DNS names on each network: those of its members, with the addresses of the
    /// running ones. The default bridge has none.
    pub(super) fn own_names(&self) -> Vec<NetworkNames> {
        let named = self.own.networks().filter(|n| network_has_names(self.own, n.id));
        let mut all: BTreeMap<NetworkId, NetworkNames> = named
            .map(|network| {
                let names = NetworkNames {
                    key: network.id.to_string(),
                    name: network.spec.name.clone(),
                    subnets: network.subnets.iter().map(|subnet| subnet.cidr).collect(),
                    ..NetworkNames::default()
                };
                (network.id, names)
            })
            .collect();
        for container in self.own.containers() {
            for endpoint in
                container.endpoints.iter().filter(|endpoint| !endpoint.is_on_cluster_network())
            {
                if let Some(names) = all.get_mut(&endpoint.spec.network) {
                    self.add_names(names, container, endpoint);
                }
            }
        }
        all.into_values().collect()
    }

    fn add_names(&self, names: &mut NetworkNames, container: &Container, endpoint: &Endpoint) {
        let there = self.has_sandbox(container.id);
        let own = [container.spec.name.clone(), container.id.short()];
        let aliases = &endpoint.spec.aliases;
        let of_stack = stack_of(container)
            .into_iter()
            .flat_map(|stack| aliases.iter().map(|alias| in_stack(stack, alias)));
        for name in own.iter().chain(aliases).map(|it| it.to_ascii_lowercase()).chain(of_stack) {
            let entry = names.names.entry(name).or_default();
            if there {
                entry.extend(self.addresses(endpoint));
            }
        }
        if there {
            for key in host_keys(stack_of(container), &container.spec.container.hostname) {
                names.names.entry(key).or_default().extend(self.addresses(endpoint));
            }
            let full = format!("{}.{}", container.spec.name, names.name);
            let addresses = self.addresses(endpoint).iter();
            names.reverse.extend(addresses.map(|address| (*address, full.clone())));
        }
    }

    /// Returns the link aliases of a container on one network. Aliases of containers that do not
    /// run have no addresses.
    pub(super) fn links(&self, endpoint: &Endpoint) -> Vec<(String, Linked)> {
        let link = |link: &weft_model::spec::Link| {
            let there = self
                .own
                .container(link.target)
                .filter(|target| self.has_sandbox(target.id))
                .and_then(|target| target.endpoint_on(endpoint.spec.network));
            let mut linked = Linked::default();
            linked.extend(there.into_iter().flat_map(|there| self.addresses(there)).copied());
            (link.alias.to_ascii_lowercase(), linked)
        };
        endpoint.spec.links.iter().filter(|_| has_names(self.own, endpoint)).map(link).collect()
    }
}

/// Converts a point-to-point link for the data plane, which creates it while both ends exist.
fn point_to_point_link(link: &PointToPointLink) -> weft_overlay::PointToPointLink {
    let end = |end: &PointToPointEnd| weft_overlay::PointToPointEnd {
        sandbox: key_of(Holder::Container(end.container)),
        ifname: end.ifname.clone(),
        addresses: vec![end.address],
    };
    weft_overlay::PointToPointLink { ends: [end(&link.ends[0]), end(&link.ends[1])] }
}

fn overlay_network(network: &Object, kind: Kind) -> Network {
    Network {
        id: network.id.to_string(),
        subnets: network
            .subnets
            .iter()
            .map(|subnet| Subnet { cidr: subnet.cidr, gateway: subnet.gateway })
            .collect(),
        internal: network.spec.internal,
        mtu: network.spec.mtu(),
        kind,
    }
}
