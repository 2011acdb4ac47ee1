//! Point-to-point links between two containers: interfaces and addresses of both ends.

use std::sync::Arc;

use ipnet::IpNet;

use super::{State, not_found};
use crate::{
    command::Applied,
    id::{ContainerId, PointToPointId},
    object::{Container, Wanted},
    point_to_point::{PointToPointEnd, PointToPointLink, overlap},
    rejected::Rejected,
    spec::{Field, Invalid, NetworkMode},
};

/// Longest IPv4 prefix with two host addresses (RFC 3021).
const LONGEST_V4: u8 = 31;
/// Longest IPv6 prefix with two host addresses (RFC 6164).
const LONGEST_V6: u8 = 127;

impl State {
    /// Returns all point-to-point links, ordered by ID.
    pub fn point_to_point_links(&self) -> impl Iterator<Item = &Arc<PointToPointLink>> {
        self.point_to_point_links.values()
    }

    pub fn point_to_point_link(&self, id: PointToPointId) -> Option<&Arc<PointToPointLink>> {
        self.point_to_point_links.get(&id)
    }

    /// Returns whether a container has an interface with this name, on a network or a
    /// point-to-point link.
    pub fn has_interface(&self, container: &Container, ifname: &str) -> bool {
        let mut ends = self.point_to_point_links().filter_map(|link| link.end_in(container.id));
        container.endpoints.iter().any(|endpoint| endpoint.ifname == ifname)
            || ends.any(|end| end.ifname == ifname)
    }
}

impl State {
    pub(super) fn connect_pair(
        &mut self,
        id: PointToPointId,
        ends: &[PointToPointEnd; 2],
    ) -> Result<Applied, Rejected> {
        let link = PointToPointLink { id, ends: ends.clone() };
        if self.point_to_point_links.contains_key(&id) {
            let (kind, id) = ("link".to_owned(), id.short());
            return Err(Rejected::Exists { kind, name: id.clone(), id });
        }
        for end in ends {
            self.check_end(end)?;
        }
        if ends[0].container == ends[1].container {
            let text = ends[0].container.short();
            return Err(Invalid::new(Field::LinkedContainers, text, "is named twice").into());
        }
        check_addresses(&link)?;
        self.check_subnet_of(&link)?;
        self.point_to_point_links.insert_mut(id, Arc::new(link));
        Ok(Applied::of(id))
    }

    pub(super) fn drop_point_to_point_links(&mut self, container: ContainerId) {
        let gone = self.point_to_point_links().filter(|link| link.end_in(container).is_some());
        let gone: Vec<_> = gone.map(|link| link.id).collect();
        for id in gone {
            self.point_to_point_links.remove_mut(&id);
        }
    }

    fn check_end(&self, end: &PointToPointEnd) -> Result<(), Rejected> {
        let container = self.container(end.container);
        let container = container.ok_or_else(|| not_found("container", end.container.short()))?;
        let why = match container.spec.network {
            NetworkMode::Host => Some("it has the host's network namespace"),
            NetworkMode::Container(_) => Some("it has another container's network namespace"),
            NetworkMode::Networks | NetworkMode::None => None,
        };
        let removed = (container.wanted == Wanted::Removed).then_some("it is being removed");
        if let Some(why) = why.or(removed) {
            return Err(Rejected::Forbidden {
                what: format!(
                    "container {} cannot have a point-to-point link",
                    container.spec.name
                ),
                why: why.to_owned(),
                hint: String::new(),
            });
        }
        crate::spec::check_device(Field::Interface, &end.ifname)?;
        match self.has_interface(container, &end.ifname) {
            true => Err(Invalid::new(Field::Interface, &end.ifname, "is given twice").into()),
            false => Ok(()),
        }
    }

    /// Rejects a subnet that overlaps a network of the node or another link: their addresses would
    /// become unreachable.
    fn check_subnet_of(&self, link: &PointToPointLink) -> Result<(), Rejected> {
        let subnet = link.subnet();
        let taken = |other: IpNet, by: String| {
            let reason = format!("overlaps {other} of {by}");
            Rejected::from(Invalid::new(Field::Subnet, subnet, reason))
        };
        for network in self.networks() {
            let mut own = network.subnets.iter().map(|own| own.cidr);
            if let Some(other) = own.find(|own| overlap(own, &subnet)) {
                return Err(taken(other, format!("network {}", network.spec.name)));
            }
        }
        match self
            .point_to_point_links()
            .map(|other| other.subnet())
            .find(|other| overlap(other, &subnet))
        {
            Some(other) => Err(taken(other, "another point-to-point link".to_owned())),
            None => Ok(()),
        }
    }
}

/// Checks that both addresses are different host addresses of one subnet.
fn check_addresses(link: &PointToPointLink) -> Result<(), Rejected> {
    let [one, other] = [&link.ends[0].address, &link.ends[1].address];
    let longest = if one.addr().is_ipv4() { LONGEST_V4 } else { LONGEST_V6 };
    let reason = if one.prefix_len() > longest {
        "is too small for two addresses"
    } else if one.trunc() != other.trunc() || one.addr() == other.addr() {
        "must contain two different addresses, one for each end"
    } else if [one, other].into_iter().any(is_reserved) {
        "has reserved addresses at its ends"
    } else {
        return Ok(());
    };
    Err(Invalid::new(Field::Subnet, link.subnet(), reason).into())
}

/// Returns whether this is the network or broadcast address.
fn is_reserved(address: &IpNet) -> bool {
    match address {
        IpNet::V4(v4) => {
            v4.prefix_len() < LONGEST_V4 && [v4.network(), v4.broadcast()].contains(&v4.addr())
        }
        // Subnet-router anycast address (RFC 4291 section 2.6.1).
        IpNet::V6(v6) => v6.prefix_len() < LONGEST_V6 && v6.network() == v6.addr(),
    }
}
