//! The keys of a node's network cards.

use std::net::Ipv4Addr;

use weft_compose::{Node, Result};

use super::{in_order, value};
use crate::{
    nat::Nat,
    plan::{Ip, MTU, NodePlan, Plan, Role},
};

/// Completes the nodes of a plan, whose first cards have their addresses.
pub(super) fn read(root: &Node, plan: &mut Plan) -> Result<()> {
    for (index, (_, place)) in in_order(root, "nodes")?.into_iter().enumerate() {
        let node = &plan.nodes[index];
        check(place, node, plan)?;
        let least: u32 = if node.ip == Ip::V4 { 576 } else { 1280 };
        let parse = |text: &str| {
            let mtu = text.parse::<u32>().ok().filter(|mtu| (least..=MTU).contains(mtu));
            mtu.ok_or_else(|| format!("must be {least} to {MTU}"))
        };
        let mtu = value(place, "mtu", parse, "write it as 1400")?;
        let hint = "name another site under `sites`, with a subnet of its own";
        let card = value(place, "second_card", |site| second(site, node, plan), hint)?;
        plan.nodes[index].mtu = mtu;
        plan.nodes[index].second = card;
    }
    Ok(())
}

fn check(place: &Node, node: &NodePlan, plan: &Plan) -> Result<()> {
    let ip = place.get("ip").filter(|_| node.ip != Ip::V4);
    let Some(ip) = ip else { return Ok(()) };
    let nat = plan.site_of(node).nat;
    if nat != Nat::Open {
        let why = format!("there is no IPv6 behind `nat: {}`", nat.name());
        return Err(ip.diagnostic(why).hint("put the node in an open site"));
    }
    if let Some(address) = place.get("address").filter(|_| node.ip == Ip::V6) {
        return Err(address.diagnostic("the node has no IPv4").hint("use `ip: dual`"));
    }
    if node.ip == Ip::V6
        && node.role != Role::None
        && let Some(other) = plan.members().find(|other| other.ip == Ip::V4)
    {
        let why = format!("node {} of the cluster has no IPv6", other.name);
        return Err(ip.diagnostic(why).hint("give it `ip: dual`, or this node `role: none`"));
    }
    Ok(())
}

fn second(
    name: &str,
    node: &NodePlan,
    plan: &Plan,
) -> std::result::Result<(usize, Ipv4Addr), String> {
    let site = plan.sites.iter().position(|site| site.name == name);
    let site = site.ok_or_else(|| format!("no such site: {name:.64}"))?;
    let (first, subnet) = (plan.site_of(node).subnet, plan.sites[site].subnet);
    if first.contains(&subnet) || subnet.contains(&first) {
        return Err(format!("{subnet} overlaps the subnet of the first card"));
    }
    let free = subnet.hosts().find(|address| plan.is_free(site, *address));
    free.map(|address| (site, address)).ok_or_else(|| format!("{subnet} has no address left"))
}
