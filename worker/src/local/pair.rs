//! Point-to-point links between two containers of this node: `weft p2p`.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, Ipv4Net};
use weft_model::{
    Command, Container, ContainerId, PointToPointEnd, PointToPointId, PointToPointLink, Rejected,
    State,
    command::Named,
    point_to_point::overlap,
    spec::{Field, Invalid},
};

use super::{LocalEngine, choose, error::CallError, store::Done};
use crate::host::facts;

/// Start of the subnets for point-to-point links, the /24s of 10.1.0.0/16 from this one on.
const FIRST: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 0);
/// Last address of these subnets.
const LAST: Ipv4Addr = Ipv4Addr::new(10, 1, 255, 255);
/// Prefix length of an IPv4 link: two hosts, the network address and the broadcast address.
const PREFIX: u8 = 30;

impl LocalEngine {
    /// Connects two containers with a point-to-point link. Returns when the kernel has created it,
    /// or at once if one of them is not running. Without a subnet, chooses one that overlaps no
    /// known prefix.
    pub async fn connect_pair(
        &self,
        request: Option<Named>,
        [one, other]: [String; 2],
        subnet: Option<IpNet>,
    ) -> Result<PointToPointLink, CallError> {
        let id = PointToPointId::from_bytes(rand::random());
        let used = self.known_prefixes()?;
        let done = self.store.propose(request, move |state| {
            let pair = [state.container_named(&one)?, state.container_named(&other)?];
            let subnet = match subnet {
                Some(subnet) => subnet.trunc(),
                None => free_subnet(state, &used)?,
            };
            let addresses = addresses(subnet)?;
            let end = |container: &Container, address| PointToPointEnd {
                container: container.id,
                ifname: choose::ifname(state, container),
                address,
            };
            let ends = [end(pair[0], addresses[0]), end(pair[1], addresses[1])];
            Ok(vec![Command::ConnectPair { id, ends }])
        });
        let Done { applied, state } = done.await?;
        let id = applied.id.parse().unwrap_or(id);
        let gone = || Rejected::NotFound { kind: "link".to_owned(), name: id.short() };
        let link = PointToPointLink::clone(state.point_to_point_link(id).ok_or_else(gone)?);
        let [one, other] = [&link.ends[0], &link.ends[1]].map(|end| end.container);
        if self.has_sandbox(one) && self.has_sandbox(other) {
            self.wait_applied(one, state.revision()).await?;
            self.wait_applied(other, state.revision()).await?;
        }
        Ok(link)
    }

    /// Returns the prefixes that the host and the cluster use.
    fn known_prefixes(&self) -> Result<Vec<IpNet>, CallError> {
        let mut used: Vec<_> = facts::used()?.taken.into_keys().collect();
        used.extend(self.cluster_subnets().into_iter().map(|(cidr, _)| cidr));
        Ok(used)
    }

    /// Returns the name of a container, or its short ID if it no longer exists.
    pub fn name_of(&self, id: ContainerId) -> String {
        self.state().container(id).map_or_else(|| id.short(), |found| found.spec.name.clone())
    }
}

/// Returns the first subnet that overlaps no known prefix.
fn free_subnet(state: &State, used: &[IpNet]) -> Result<IpNet, Rejected> {
    let own = state.networks().flat_map(|network| &network.subnets).map(|subnet| subnet.cidr);
    let mut taken: Vec<IpNet> =
        own.chain(state.point_to_point_links().map(|link| link.subnet())).collect();
    taken.extend(used);
    let size = 1 << (Ipv4Addr::BITS - u32::from(PREFIX));
    let candidates = (u32::from(FIRST)..=u32::from(LAST)).step_by(size);
    let subnets = candidates
        .filter_map(|bits| Ipv4Net::new(Ipv4Addr::from(bits), PREFIX).ok().map(IpNet::V4));
    let free = |subnet: &IpNet| !taken.iter().any(|other| overlap(other, subnet));
    let mut subnets = subnets.filter(free);
    subnets.next().ok_or_else(|| Rejected::Exhausted {
        pool: format!("{FIRST} to {LAST}"),
        detail: format!("no /{PREFIX} is free"),
        hint: "specify a subnet: weft p2p --subnet CIDR".to_owned(),
    })
}

/// Returns the first two host addresses of a subnet.
fn addresses(subnet: IpNet) -> Result<[IpNet; 2], Rejected> {
    let with = |address: IpAddr| IpNet::new(address, subnet.prefix_len()).ok();
    // The first address of an IPv6 subnet is the routers' anycast address (RFC 4291 section 2.6.1).
    let routers = usize::from(subnet.addr().is_ipv6() && subnet.prefix_len() < 127);
    let mut hosts = subnet.hosts().skip(routers).filter_map(with);
    let pair = hosts.next().zip(hosts.next());
    pair.map(|(one, other)| [one, other])
        .ok_or_else(|| Invalid::new(Field::Subnet, subnet, "has no two addresses").into())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn ends(subnet: &str) -> [String; 2] {
        addresses(subnet.parse().unwrap()).unwrap().map(|net| net.to_string())
    }

    #[test]
    fn ends_get_the_first_two_addresses() {
        assert_eq!(ends("10.1.1.0/30"), ["10.1.1.1/30", "10.1.1.2/30"]);
        assert_eq!(ends("10.1.1.0/31"), ["10.1.1.0/31", "10.1.1.1/31"]);
        assert_eq!(ends("fd00::/64"), ["fd00::1/64", "fd00::2/64"]);
        assert_eq!(ends("fd00::/127"), ["fd00::/127", "fd00::1/127"]);
        assert!(addresses("10.1.1.0/32".parse().unwrap()).is_err());
    }

    #[test]
    fn first_free_subnet_is_chosen() {
        let free = |used: &[&str]| {
            let used: Vec<IpNet> = used.iter().map(|net| net.parse().unwrap()).collect();
            free_subnet(&State::default(), &used).map(|net| net.to_string())
        };
        assert_eq!(free(&[]).unwrap(), "10.1.1.0/30");
        assert_eq!(free(&["10.1.1.0/28", "10.1.1.17/32"]).unwrap(), "10.1.1.20/30");
        let full = free(&["10.0.0.0/8"]).unwrap_err().to_string();
        assert!(full.contains("no /30 is free"), "{full}");
    }
}
