//! Published ports of services, and draining tasks.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use weft_model::{
    NodeId,
    assignments::{EndpointItem, GatewayItem, Visibility},
};
use weft_overlay::{
    Dataplane, Ingress, IngressNetwork, Overlay, Remote, mac_for, wireguard::Member,
};

use super::{AssignmentIndex, near::Rank, network_key};

impl AssignmentIndex<'_> {
    /// Makes the nodes members of the ingress networks, and adds the published ports.
    pub(super) fn add_ingress(&self, here: NodeId, plane: &mut Dataplane) {
        let mut ranks = BTreeMap::new();
        for (id, item) in &self.networks {
            let key = network_key(*id, item);
            let (Some(gateways), Some(network)) = (&item.ingress, plane.networks.get_mut(&key))
            else {
                continue;
            };
            let others = || gateways.iter().filter(|(node, _)| **node != here);
            let addresses = others().map(|(_, gateway)| gateway.addresses.clone()).collect();
            plane.ingress.networks.insert(key, IngressNetwork { gateways: addresses });
            if let Some(overlay) = network.kind.overlay_mut() {
                others().for_each(|(node, gateway)| self.add_gateway(overlay, *node, gateway));
            }
            let Some(own) = gateways.get(&here) else { continue };
            for subnet in &mut network.subnets {
                // No node has the network's own gateway address.
                if subnet.gateway.is_ipv4() {
                    plane.ingress.proxied.get_or_insert(subnet.gateway);
                }
                let address = own.addresses.iter().find(|address| subnet.cidr.contains(*address));
                subnet.gateway = address.copied().unwrap_or(subnet.gateway);
            }
            let tasks = || self.endpoints.values().filter(|member| member.network == *id);
            tasks().for_each(|task| add_task(&mut plane.ingress, task, here));
            let own = tasks().filter(|task| task.node == here).filter_map(|task| task.service);
            let mut own = BTreeSet::from_iter(own);
            self.networks
                .values()
                .flat_map(|it| &it.policies)
                .for_each(|it| _ = own.remove(&it.to));
            for task in tasks().filter(|task| !task.other_subnets.is_empty()) {
                let service = task.service.filter(|id| own.contains(id));
                let number = service.and_then(|id| u32::from_str_radix(&id.short()[..8], 16).ok());
                plane.ingress.replicas.extend(number.map(|it| (weft_overlay::Mac(task.mac), it)));
            }
            ranks.extend(
                tasks().flat_map(|task| task.addresses.iter().map(|ip| (*ip, self.rank(task)))),
            );
        }
        keep_best(&mut plane.ingress, &ranks);
    }

    /// Moves the ports that name no address to the daemon's default for published ports.
    pub(crate) fn use_default_address(&self, default: Option<IpAddr>, ingress: &mut Ingress) {
        let Some(default) = default else { return };
        let specs = self.endpoints.values().flat_map(|task| &task.ports);
        for spec in specs.filter(|spec| spec.address.is_none()) {
            if let Some(port) = ingress.ports.get_mut(&spec.key()) {
                port.addresses.retain(|address| !address.is_unspecified());
                port.addresses.insert(default);
            }
        }
    }

    fn add_gateway(&self, overlay: &mut Overlay, node: NodeId, gateway: &GatewayItem) {
        let mut addresses = gateway.addresses.clone();
        let mac = mac_for(addresses.iter().copied());
        match overlay {
            Overlay::Plain(plain) => {
                plain.remotes.extend([Remote { addresses, mac, vtep: gateway.vtep }]);
            }
            Overlay::Encrypted(members) => {
                addresses.push(Member::ANY_SOURCE);
                let peer = self.peers.get(&node);
                members.extend(peer.map(|peer| (mac, Member { node: peer.number, addresses })));
            }
        }
    }

    /// Returns the addresses of the tasks that keep their connections but get no new ones, by VIP.
    pub(super) fn draining(&self) -> BTreeMap<IpAddr, Vec<IpAddr>> {
        let mut draining: BTreeMap<IpAddr, Vec<IpAddr>> = BTreeMap::new();
        // A former primary loses its connections at once.
        let tasks = self.endpoints.values().filter(|task| task.primary.is_none());
        for task in tasks.filter(|it| it.visible == Visibility::Draining || self.is_passed_over(it))
        {
            let service = task.service.and_then(|id| self.service(id));
            let names = service.and_then(|service| service.networks.get(&task.network));
            for vip in names.into_iter().flat_map(|names| &names.vips) {
                let same_family = task.addresses.iter().filter(|it| it.is_ipv4() == vip.is_ipv4());
                draining.entry(*vip).or_default().extend(same_family);
            }
        }
        draining
    }
}

/// Adds the ports of a task. They are reserved before it is ready.
fn add_task(ingress: &mut Ingress, task: &EndpointItem, here: NodeId) {
    const EVERYWHERE: [IpAddr; 2] =
        [IpAddr::V4(Ipv4Addr::UNSPECIFIED), IpAddr::V6(Ipv6Addr::UNSPECIFIED)];
    if task.visible == Visibility::Draining {
        ingress.draining.extend(&task.addresses);
    }
    ingress.task_subnets.extend(&task.other_subnets);
    for spec in &task.ports {
        let port = ingress.ports.entry(spec.key()).or_default();
        port.affinity = spec.affinity;
        port.proxy_protocol = spec.proxy_protocol;
        port.addresses.extend(spec.address.as_ref().map_or(&EVERYWHERE[..], std::slice::from_ref));
        if task.visible == Visibility::Shown && (!spec.local || task.node == here) {
            port.backends.extend(task.addresses.iter().map(|ip| SocketAddr::new(*ip, spec.target)));
        }
    }
}

/// Leaves each port only its best tasks of each family. The others keep their connections.
fn keep_best(ingress: &mut Ingress, ranks: &BTreeMap<IpAddr, Rank>) {
    let mut passed_over = BTreeSet::new();
    for port in ingress.ports.values_mut() {
        let of_family = |is_v6| port.backends.iter().filter(move |task| task.is_ipv6() == is_v6);
        let best =
            [false, true].map(|is_v6| of_family(is_v6).filter_map(|it| ranks.get(&it.ip())).min());
        port.backends.retain(|task| {
            let stays = ranks.get(&task.ip()) == best[usize::from(task.is_ipv6())];
            passed_over.extend((!stays).then_some(task.ip()));
            stays
        });
    }
    for task in ingress.ports.values().flat_map(|port| &port.backends) {
        passed_over.remove(&task.ip());
    }
    ingress.draining.append(&mut passed_over);
}
