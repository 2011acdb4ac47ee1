//! Cuts between two nodes. The bridges of their sites drop the packets by address.

use std::net::IpAddr;

use crate::{
    error::{Error, Result},
    lab::Lab,
    nat::Nat,
    plan::{Cut, NodePlan, Plan},
};

impl Lab {
    /// Drops the packets from one node to another, and unless `one_way` those back.
    pub fn cut_between(&mut self, from: &str, to: &str, one_way: bool, only_udp: bool) -> Result {
        let (a, b) = (self.node(from)?.plan, self.node(to)?.plan);
        let nats = [a, b].map(|node| self.plan.site_of(node).nat);
        if a.site != b.site && nats.iter().all(|nat| nat.shares_address()) {
            let [first, second] = nats.map(Nat::name);
            let why =
                format!("behind `nat: {first}` and `nat: {second}`, neither has its own address");
            let hint = "cut a whole node or site, or use `nat: no-udp`";
            return Err(Error::new(format!("nodes {from} and {to}"), why).hint(hint));
        }
        for (from, to) in [(from, to)].into_iter().chain((!one_way).then_some((to, from))) {
            let cut = Cut { from: from.to_owned(), to: to.to_owned(), only_udp };
            if !self.plan.cuts.contains(&cut) {
                self.plan.cuts.push(cut);
            }
        }
        self.apply_cuts()?;
        self.save()
    }

    /// Gives the bridges the cuts of the plan, with the present addresses of their nodes.
    pub(crate) fn apply_cuts(&self) -> Result {
        for site in 0..self.plan.sites.len() {
            let mut paths = Vec::new();
            for cut in &self.plan.cuts {
                let targets = seen_in(&self.plan, site, self.node(&cut.to)?.plan);
                for from in seen_in(&self.plan, site, self.node(&cut.from)?.plan) {
                    paths.extend(targets.iter().map(|to| (from, *to, cut.only_udp)));
                }
            }
            self.lan(site)?.network()?.set_cut_paths(&paths)?;
        }
        Ok(())
    }
}

/// Returns the addresses that mean this node, and no other, in a site.
fn seen_in(plan: &Plan, site: usize, node: &NodePlan) -> Vec<IpAddr> {
    let plain = node.cards().filter(|(own, _)| *own == site || !plan.sites[*own].nat.translates());
    let mapped = (plan.site_of(node).nat == Nat::OneToOne).then(|| plan.public_address(node));
    let v4 = plain.map(|(_, address)| address).chain(mapped).map(IpAddr::V4);
    v4.chain(plan.ipv6_of(node).map(IpAddr::V6)).collect()
}
