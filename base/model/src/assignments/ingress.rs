//! Assignments for published ports and draining tasks.

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{Assignments, Item, Key, Visibility};
use crate::{
    id::NodeId,
    object::{Holder, Network, Node, NodeState, Task},
    spec::{PublishMode, ServicePort},
    state::State,
    task_state::TaskState,
};

/// A node as a member of an ingress network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayItem {
    /// One address per IP family.
    pub addresses: Vec<IpAddr>,
    pub vtep: IpAddr,
}

impl State {
    /// Completes the items of the ingress networks. Their members have no names, and IPv6 is used
    /// only between nodes that both have it.
    pub(super) fn add_ingress(
        &self,
        own: &Node,
        earlier: Option<(&Self, &Assignments)>,
        items: &mut BTreeMap<Key, Item>,
    ) {
        let earlier =
            earlier.and_then(|(state, known)| Some((state.changed_members(self)?, &known.items)));
        for network in self.active_ingress_networks() {
            if let Some(Item::Network(item)) = items.get_mut(&Key::Network(network.id)) {
                item.subnets.retain(|(_, gateway)| supports(own, gateway));
                item.ingress = Some(self.gateways(own, network));
            }
            for attachment in self.attachments_to(network.id) {
                let (key, same) = (
                    Key::Endpoint(attachment.id),
                    earlier.as_ref().filter(|it| !it.0.contains(&attachment.id)),
                );
                if let Some(item) = same.and_then(|(_, known)| known.get(&key)) {
                    items.insert(key, item.clone());
                    continue;
                }
                items.extend(self.member_item(attachment));
                if let Some(Item::Endpoint(item)) = items.get_mut(&key)
                    && let Holder::Task(task) = attachment.holder
                    && let Some((task, node)) = self.task(task).zip(self.node(item.node))
                {
                    let item = std::sync::Arc::make_mut(item);
                    if let Some(is_primary) = item.primary {
                        item.visible =
                            if is_primary { Visibility::Shown } else { Visibility::Hidden };
                    }
                    item.names.clear();
                    item.hostname.clear();
                    item.addresses.retain(|it| supports(own, it) && supports(node, it));
                    item.ports = self.ports_of(task, own.id);
                    item.other_subnets = self.overlay_subnets(task);
                }
            }
        }
    }

    /// Returns the IPv4 subnets of a task's overlays, except those of ingress networks.
    fn overlay_subnets(&self, task: &Task) -> Vec<IpNet> {
        let networks = task.networks.iter().filter_map(|usage| self.network(usage.network));
        let overlays = networks.filter(|network| network.vni.is_some() && !network.spec.ingress);
        let subnets = overlays.flat_map(|network| &network.subnets).map(|subnet| subnet.cidr);
        subnets.filter(|cidr| cidr.addr().is_ipv4()).collect()
    }

    fn gateways(&self, own: &Node, network: &Network) -> BTreeMap<NodeId, GatewayItem> {
        let gateways = self.nodes().filter_map(|node| {
            let mut addresses = network.gateway_of(node.id);
            addresses.retain(|address| supports(own, address));
            let vtep = node.description.data_path;
            (!addresses.is_empty()).then_some((node.id, GatewayItem { addresses, vtep }))
        });
        gateways.collect()
    }

    /// Returns the ports of `node` that lead to a task. The service says which ports exist; the
    /// task has the target, which an update may change together with the program.
    pub fn ports_of(&self, task: &Task, node: NodeId) -> Vec<ServicePort> {
        let Some(service) = self.service(task.service) else { return Vec::new() };
        let targets: BTreeMap<_, _> = task.ports.iter().map(|it| (it.key(), it.target)).collect();
        let here = task.node == Some(node) && task.is_live();
        let open = service.spec.ports.iter().filter(|it| it.mode == PublishMode::Ingress || here);
        open.filter_map(|it| Some(ServicePort { target: *targets.get(&it.key())?, ..it.clone() }))
            .collect()
    }

    /// Returns whether a hidden member keeps its connections: it is draining or not ready, or its node
    /// has been silent for so short a time that its daemon may only be restarting, or its line may return.
    pub(super) fn keeps_connections(&self, holder: Holder, node: &Node) -> bool {
        let Holder::Task(task) = holder else { return false };
        let Some(task) = self.task(task) else { return false };
        let drains = self.drain_timeout(task.service).is_some();
        let runs = task.status.state == TaskState::Running && node.state != NodeState::Down;
        let may_return = node.state == NodeState::Silent && node.spec.may_drop_out();
        runs && (drains || task.drain.is_some() || task.status.unready || may_return)
    }
}

fn supports(node: &Node, address: &IpAddr) -> bool {
    address.is_ipv4() || !node.description.no_ipv6
}
