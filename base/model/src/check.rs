//! Invariants of the state, checked independently of how commands are applied.

mod containers;
mod point_to_point;
mod tunnels;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
};

use weft_ipam::{overlaps, vni};

use crate::{
    id::NetworkId,
    object::{Holder, NodeState},
    spec::{Driver, Scope},
    state::State,
    task_state::TaskState,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation(pub String);

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl State {
    /// Returns all violated invariants; empty for every state that commands can produce.
    pub fn check(&self) -> Vec<Violation> {
        let mut found = Vec::new();
        self.check_networks(&mut found);
        self.check_addresses_held(&mut found);
        self.check_attachments(&mut found);
        self.check_externals(&mut found);
        self.check_tasks(&mut found);
        self.check_names(&mut found);
        let lost = self.services().filter_map(|service| self.check_secrets_of(&service.spec).err());
        found.extend(lost.map(|error| error.to_string()));
        self.check_nodes(&mut found);
        self.check_tunnels(&mut found);
        self.check_containers(&mut found);
        found.into_iter().map(Violation).collect()
    }

    fn check_networks(&self, found: &mut Vec<String>) {
        let mut vnis = BTreeSet::new();
        let mut subnets = Vec::new();
        for network in self.networks() {
            if let Some(vni) = network.vni {
                if !vnis.insert(vni) {
                    found.push(format!("two networks have VNI {vni}"));
                }
                if !(vni::FIRST..=vni::LAST).contains(&vni) {
                    found.push(format!("VNI {vni} is out of range"));
                }
            }
            let name = &network.spec.name;
            if (network.spec.scope() == Scope::Cluster) != self.cluster().is_some() {
                found.push(format!("network {name} is in the wrong state"));
            }
            let driver = network.spec.driver;
            let shared = matches!(
                driver,
                Driver::Overlay | Driver::Macvlan | Driver::Ipvlan | Driver::Plugin
            );
            if self.cluster().is_some() && !shared {
                found.push(format!("cluster network {name} has driver {}", driver.word()));
            }
            if network.vni.is_some() != (driver == Driver::Overlay) {
                found.push(format!("network {name} must have a VNI exactly if it is an overlay"));
            }
            for subnet in &network.subnets {
                if subnets.iter().any(|other| overlaps(*other, subnet.cidr)) {
                    found.push(format!("subnet {} overlaps another", subnet.cidr));
                }
                subnets.push(subnet.cidr);
            }
        }
    }

    fn check_addresses_held(&self, found: &mut Vec<String>) {
        let mut holders: BTreeMap<(NetworkId, IpAddr), String> = BTreeMap::new();
        let attached = self.attachments().flat_map(|attachment| {
            let holder = format!("{:?}", attachment.holder);
            let network = attachment.network;
            attachment.addresses.iter().map(move |ip| (network, *ip, holder.clone()))
        });
        let vips = self.services().flat_map(|service| {
            let holder = format!("service {}", service.spec.name);
            service.vips.iter().flat_map(move |(network, addresses)| {
                let holder = holder.clone();
                addresses.iter().map(move |ip| (*network, *ip, holder.clone()))
            })
        });
        for (network, address, holder) in attached.chain(vips) {
            if let Some(other) = holders.insert((network, address), holder.clone()) {
                found.push(format!("{address} is held by {other} and {holder}"));
            }
            let Some(network) = self.network(network) else {
                found.push(format!("{holder} is on a missing network"));
                continue;
            };
            let subnet = network.subnets.iter().find(|s| s.cidr.contains(&address));
            let Some(subnet) = subnet else {
                found.push(format!("{address} is in no subnet of {}", network.spec.name));
                continue;
            };
            let special = address == subnet.cidr.network()
                || address == subnet.gateway
                || (address.is_ipv4() && address == subnet.cidr.broadcast())
                || subnet.auxiliary.values().any(|aux| *aux == address);
            if special {
                found.push(format!("{address} is reserved on {}, but assigned", network.spec.name));
            }
            if subnet.resting.contains_key(&address) {
                found.push(format!("{address} is both in use and released"));
            }
        }
    }

    fn check_attachments(&self, found: &mut Vec<String>) {
        let mut macs = BTreeSet::new();
        for attachment in self.attachments() {
            if !macs.insert((attachment.network, attachment.mac)) {
                found.push(format!("two attachments have MAC {:?}", attachment.mac));
            }
            let held_at = match attachment.holder {
                Holder::Task(task) => self
                    .task(task)
                    .filter(|task| task.attachments.contains(&attachment.id))
                    .map(|task| task.node),
                Holder::External(id) => self
                    .external(id)
                    .filter(|external| {
                        id == attachment.id && external.network == attachment.network
                    })
                    .map(|external| Some(external.node)),
                Holder::Container(id) => self
                    .container(id)
                    .filter(|container| {
                        container.endpoints.iter().any(|endpoint| {
                            endpoint.attachment == attachment.id
                                && endpoint.spec.network == attachment.network
                        })
                    })
                    .map(|_| None),
            };
            let known = |node| self.node(node).is_some() || self.removed_node(node).is_some();
            if attachment.node.is_some_and(|node| !known(node)) {
                found.push(format!("attachment {:?} is on a missing node", attachment.id));
            }
            match held_at {
                Some(node) if node == attachment.node => {}
                Some(_) => {
                    found.push(format!("{:?} and its holder are on different nodes", attachment.id))
                }
                None => found.push(format!("attachment {:?} has no holder", attachment.id)),
            }
        }
    }

    fn check_externals(&self, found: &mut Vec<String>) {
        let mut names = BTreeSet::new();
        for external in self.externals() {
            let name = external.name.to_ascii_lowercase();
            let attachment = self.attachment(external.id);
            if attachment.is_none_or(|a| a.holder != Holder::External(external.id)) {
                found.push(format!("{name} has no attachment"));
            }
            if self.node(external.node).is_none() && self.removed_node(external.node).is_none() {
                found.push(format!("{name} is on a missing node"));
            }
            if external.service.is_some_and(|service| self.service(service).is_none()) {
                found.push(format!("{name} belongs to a missing service"));
            }
            if self.network(external.network).is_some_and(|network| !network.spec.attachable) {
                found.push(format!("{name} is on a network that is not attachable"));
            }
            let service = self.services().find(|service| {
                service.spec.name.eq_ignore_ascii_case(&name)
                    && service.spec.networks.iter().any(|usage| usage.network == external.network)
            });
            if !names.insert((external.network, name.clone())) || service.is_some() {
                found.push(format!("two members of a network are named {name}"));
            }
        }
    }

    fn check_tasks(&self, found: &mut Vec<String>) {
        for task in self.tasks() {
            let name = task.name();
            if task.attachments.iter().any(|id| self.attachment(*id).is_none()) {
                found.push(format!("{name} lacks an attachment"));
            }
            if task.node.is_some() && task.status.state < TaskState::Assigned {
                found.push(format!("{name} has a node and is {}", task.status.state));
            }
            let alive = !task.status.state.is_final();
            if alive && task.node.is_some_and(|node| self.node(node).is_none()) {
                found.push(format!("{name} is on a missing node"));
            }
            if alive && task.node.is_some() && task.released {
                found.push(format!("{name} is released and {}", task.status.state));
            }
            if task.released && !task.attachments.is_empty() && task.node.is_some() {
                found.push(format!("{name} is released but holds addresses"));
            }
            let placed = task.status.state >= TaskState::Pending && alive;
            if placed && task.attachments.len() != task.networks.len() {
                found.push(format!("{name} is {} without its addresses", task.status.state));
            }
        }
    }

    fn check_names(&self, found: &mut Vec<String>) {
        let mut names = BTreeSet::new();
        let services = self.services().map(|s| ("service", s.spec.name.to_ascii_lowercase()));
        let networks = self.networks().map(|n| ("network", n.spec.name.to_ascii_lowercase()));
        for name in services.chain(networks) {
            if !names.insert(name.clone()) {
                found.push(format!("duplicate {} name {}", name.0, name.1));
            }
        }
    }

    fn check_nodes(&self, found: &mut Vec<String>) {
        let next = self.cluster().map_or(0, |cluster| cluster.next_number);
        let mut numbers = BTreeSet::new();
        let mut vteps = BTreeSet::new();
        for node in self.nodes() {
            if !numbers.insert(node.number) || node.number >= next {
                found.push(format!("node number {} is duplicate or out of range", node.number));
            }
            if !vteps.insert(node.description.data_path) {
                found.push(format!("two nodes have VTEP {}", node.description.data_path));
            }
            if node.left && node.state != NodeState::Down {
                found.push(format!("{} has left but is not down", node.description.hostname));
            }
        }
        for node in self.removed_nodes() {
            if self.node(node.id).is_some() {
                found.push(format!("{} is both a member and removed", node.hostname));
            }
            if self.tasks_on(node.id).any(|task| !task.status.state.is_final()) {
                found.push(format!("removed node {} has an active task", node.hostname));
            }
        }
    }
}
