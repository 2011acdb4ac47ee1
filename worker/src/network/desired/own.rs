//! Properties of this node's own networks and containers. Pure.

use std::{collections::BTreeSet, net::IpAddr};

use ipnet::IpNet;
use weft_model::spec::{Driver, Protocol};
use weft_model::{Container, Network as Object, NetworkId, State, object::Endpoint, stack};
use weft_overlay::names;

use super::key_without_vni;
use crate::network::defaults::DEFAULT_BRIDGE;

/// Label in which Docker Compose names the project of a container.
const COMPOSE_PROJECT: &str = "com.docker.compose.project";

/// Returns the stack or the Compose project of a container.
pub(super) fn stack_of(container: &Container) -> Option<&str> {
    let labels = &container.spec.container.labels;
    stack::name(labels).or_else(|| labels.get(COMPOSE_PROJECT).map(String::as_str))
}

/// Whether an endpoint's network has DNS names: all except the default bridge.
pub(crate) fn has_names(state: &State, endpoint: &Endpoint) -> bool {
    endpoint.is_on_cluster_network() || network_has_names(state, endpoint.spec.network)
}

/// Whether a network of this node has DNS names.
pub(super) fn network_has_names(state: &State, network: NetworkId) -> bool {
    state.network(network).is_some_and(|network| match network.spec.driver {
        Driver::Bridge => !network.spec.is_predefined(),
        Driver::Overlay | Driver::Macvlan | Driver::Ipvlan | Driver::Ovs | Driver::Plugin => true,
        Driver::Host | Driver::Null => false,
    })
}

pub fn device(network: &Object) -> String {
    match network.spec.bridge_name() {
        Some(name) => name.to_owned(),
        None if network.spec.is_predefined() => DEFAULT_BRIDGE.to_owned(),
        None => names::bridge(key_without_vni(network.id)),
    }
}

/// Returns the ports that a container exposes or publishes.
pub fn ports(container: &Container) -> BTreeSet<(u16, Protocol)> {
    let published = container.spec.publish.iter().map(|publish| (publish.port, publish.protocol));
    container.spec.expose.iter().copied().chain(published).collect()
}

/// Returns each address with the prefix length of its subnet.
pub fn prefixed(addresses: &[IpAddr], network: &Object) -> Vec<IpNet> {
    let with = |address: &IpAddr| {
        let subnet = network.subnets.iter().find(|subnet| subnet.cidr.contains(address))?;
        IpNet::new(*address, subnet.cidr.prefix_len()).ok()
    };
    addresses.iter().filter_map(with).collect()
}
