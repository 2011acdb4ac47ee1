//! Invariants of the containers of a node.

use std::collections::BTreeSet;

use crate::{
    object::{Container, Holder, Wanted},
    spec::NetworkMode,
    state::State,
};

impl State {
    pub(super) fn check_containers(&self, found: &mut Vec<String>) {
        if self.cluster().is_some() && self.containers().next().is_some() {
            found.push("the cluster's state has containers of a node".to_owned());
        }
        let mut names = BTreeSet::new();
        for container in self.containers() {
            let name = container.spec.name.to_ascii_lowercase();
            if !names.insert(name.clone()) {
                found.push(format!("two containers are named {name}"));
            }
            self.check_endpoints(container, found);
            check_runs(container, found);
        }
        self.check_ports(found);
        self.check_point_to_point_links(found);
    }

    fn check_endpoints(&self, container: &Container, found: &mut Vec<String>) {
        let name = &container.spec.name;
        let (mut networks, mut devices) = (BTreeSet::new(), BTreeSet::new());
        for endpoint in &container.endpoints {
            if !networks.insert(endpoint.spec.network) {
                found.push(format!("{name} is on one network twice"));
            }
            if !devices.insert(&endpoint.ifname) {
                found.push(format!("{name} has two interfaces {}", endpoint.ifname));
            }
            let attachment = self.attachment(endpoint.attachment);
            let Some(attachment) = attachment.filter(|_| !endpoint.is_on_cluster_network()) else {
                if attachment.is_some() == endpoint.is_on_cluster_network() {
                    found
                        .push(format!("{name} has an endpoint that does not match its attachment"));
                }
                continue;
            };
            let own = attachment.holder == Holder::Container(container.id);
            if !own || attachment.network != endpoint.spec.network {
                found.push(format!("{name} has the attachment of another container"));
            }
            let asked = &endpoint.spec;
            let missed = asked.addresses.iter().any(|a| !attachment.addresses.contains(a))
                || asked.mac.is_some_and(|mac| mac != attachment.mac);
            if missed {
                found.push(format!("{name} does not have its requested addresses"));
            }
        }
        if container.spec.network != NetworkMode::Networks && !container.endpoints.is_empty() {
            found.push(format!("{name} is on networks without its own network namespace"));
        }
    }

    fn check_ports(&self, found: &mut Vec<String>) {
        let mut bound = crate::object::BoundPorts::default();
        for container in self.containers() {
            let name = &container.spec.name;
            for port in &container.ports {
                if let Some(other) = bound.user(port) {
                    found.push(format!(
                        "{other} and {name} both publish host port {}",
                        port.host_port
                    ));
                }
                bound.insert(port, name);
            }
        }
    }
}

fn check_runs(container: &Container, found: &mut Vec<String>) {
    let name = &container.spec.name;
    if container.starts == 0 && (container.wanted == Wanted::Running || container.last.is_some()) {
        found.push(format!("{name} has run but was never started"));
    }
    if container.last.as_ref().is_some_and(|last| last.start > container.starts) {
        found.push(format!("{name} has a last run newer than its last start"));
    }
    if container.starts == 0 && !container.ports.is_empty() {
        found.push(format!("{name} has ports but was never started"));
    }
}
