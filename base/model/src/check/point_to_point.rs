//! Invariants of the point-to-point links between containers.

use std::collections::BTreeSet;

use crate::{object::Container, spec::NetworkMode, state::State};

impl State {
    pub(super) fn check_point_to_point_links(&self, found: &mut Vec<String>) {
        let mut subnets: Vec<ipnet::IpNet> = Vec::new();
        for link in self.point_to_point_links() {
            let id = link.id.short();
            let [one, other] = &link.ends;
            if one.container == other.container {
                found.push(format!("link {id} has both ends in one container"));
            }
            let subnet = one.address.trunc();
            if one.address == other.address || subnet != other.address.trunc() {
                found.push(format!("link {id} needs two addresses in one subnet"));
            }
            let overlaps = |known: &ipnet::IpNet| known.contains(&subnet) || subnet.contains(known);
            if subnets.iter().any(overlaps) {
                found.push(format!("link {id} overlaps another link"));
            }
            subnets.push(subnet);
            for end in &link.ends {
                let own = |c: &Container| {
                    matches!(c.spec.network, NetworkMode::Networks | NetworkMode::None)
                };
                if !self.container(end.container).is_some_and(|container| own(container)) {
                    found.push(format!("link {id} has an end without its own network namespace"));
                }
            }
        }
        for container in self.containers() {
            let mut devices: BTreeSet<_> =
                container.endpoints.iter().map(|endpoint| &endpoint.ifname).collect();
            let ends = self.point_to_point_links().flat_map(|link| &link.ends);
            for end in ends.filter(|end| end.container == container.id) {
                if !devices.insert(&end.ifname) {
                    let name = &container.spec.name;
                    found.push(format!("{name} has two interfaces {}", end.ifname));
                }
            }
        }
    }
}
