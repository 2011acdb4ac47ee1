//! Learns this node's public address from nodes outside its private network: when the first of them
//! joins, and when the address changes.

use std::{
    net::{IpAddr, SocketAddr},
    sync::{Arc, Weak},
    time::Duration,
};

use futures::future::join_all;
use rand::seq::SliceRandom as _;
use tonic::Status;
use weft_identity::member_channel;
use weft_model::{Assignments, NodeId};
use weft_proto::v1::{
    ReflectRequest, ReflectResponse, address_service_client::AddressServiceClient,
};

use super::{ANSWER, announce};
use crate::{
    addresses,
    node::{Joined, Node},
};

/// Interval between two rounds of questions, unless a node joins.
const INTERVAL: Duration = Duration::from_secs(10);
/// Number of nodes with and without a public address that are asked in a round.
const WITNESSES: usize = 3;

pub(super) async fn run(node: &Weak<Node>, joined: &Arc<Joined>) {
    let Some(mut assigned) = node.upgrade().map(|node| node.worker().assigned()) else { return };
    loop {
        let member = joined.member();
        let (mut witnesses, count) = {
            let assignments = Arc::clone(&assigned.borrow_and_update().1);
            (witnesses(&assignments, member.node), assignments.addresses().len())
        };
        // What is seen of another interface does not stand for the one that the user has chosen.
        if member.address_chosen.by_user {
            witnesses.retain(|(_, at)| addresses::source_towards(at) == Some(member.address.ip()));
        }
        let present = member.announced().address;
        let replies = join_all(witnesses.into_iter().map(|it| ask(joined, it, present))).await;
        let is_own = |ip| addresses::is_own(ip).unwrap_or(true);
        let replies: Vec<_> = replies.into_iter().flatten().collect();
        if let Some(ip) = better_address(present.ip(), &replies, is_own) {
            let Some(node) = node.upgrade() else { return };
            if let Err(error) = announce(&node, joined, SocketAddr::new(ip, present.port())).await {
                tracing::warn!(%error, "failed to save the public address of this node");
            }
        }
        let resized =
            async { assigned.wait_for(|it| it.1.addresses().len() != count).await.is_ok() };
        tokio::select! {
            open = resized => if !open {
                return;
            },
            () = tokio::time::sleep(INTERVAL), if count > 0 => {}
        }
    }
}

/// Picks nodes that may be outside of this node's private network.
fn witnesses(assignments: &Assignments, own: NodeId) -> Vec<(NodeId, SocketAddr)> {
    let items = assignments.addresses().iter();
    let mut others: Vec<_> = items.filter(|(id, item)| **id != own && !item.near).collect();
    others.shuffle(&mut rand::rng());
    let (far, unknown): (Vec<_>, Vec<_>) =
        others.into_iter().partition(|(_, item)| item.private.is_some());
    let picked = far.into_iter().take(WITNESSES).chain(unknown.into_iter().take(WITNESSES));
    picked.map(|(id, item)| (*id, item.announced.address)).collect()
}

async fn ask(
    joined: &Joined,
    (node, address): (NodeId, SocketAddr),
    present: SocketAddr,
) -> Result<ReflectResponse, Status> {
    let channel = member_channel(&joined.identity, &address.into(), &node.to_string());
    let mut client = AddressServiceClient::new(channel);
    let reply = client.reflect(ReflectRequest { addr: present.to_string() });
    let reply = tokio::time::timeout(ANSWER * 2, reply).await;
    Ok(reply.map_err(|_| Status::deadline_exceeded("no answer"))??.into_inner())
}

/// Returns whether a majority of the managers reaches this node at `address`, if it is one of them.
/// The others could not take a wrong address back without its vote.
pub async fn keeps_majority(
    node: &Node,
    joined: &Joined,
    former: SocketAddr,
    address: SocketAddr,
) -> bool {
    let Some((own, state)) = node.manager().map(|it| (it.node(), it.view())) else { return true };
    if state.node(own).is_none_or(|own| own.description.address == address) {
        return true;
    }
    let others = state.manager_nodes().filter(|other| other.id != own);
    let others = Vec::from_iter(others.map(|other| (other.id, other.description.address)));
    let asked = join_all(others.iter().map(|other| reaches(joined, *other, former, address)));
    asked.await.into_iter().filter(|reaches| *reaches).count() >= others.len().div_ceil(2)
}

/// Returns whether another node reaches this one at `address`, which is to replace `former`.
async fn reaches(
    joined: &Joined,
    other: (NodeId, SocketAddr),
    former: SocketAddr,
    address: SocketAddr,
) -> bool {
    match ask(joined, other, address).await {
        // The source of a call is tried only if the call names another address.
        Ok(reply) if reply.seen_from.parse() == Ok(address.ip()) => {
            ask(joined, other, former).await.is_ok_and(|reply| reply.answers_at_source)
        }
        Ok(reply) => reply.answers_at_addr,
        Err(_) => false,
    }
}

/// Returns a translated address at which a node has reached this one, unless the `present` address
/// works for some node beyond the translation.
fn better_address(
    present: IpAddr,
    replies: &[ReflectResponse],
    is_own: impl Fn(IpAddr) -> bool,
) -> Option<IpAddr> {
    let seen = replies.iter().filter_map(|it| Some((it.seen_from.parse::<IpAddr>().ok()?, it)));
    let outside: Vec<_> =
        seen.filter(|(ip, _)| ip.is_ipv4() == present.is_ipv4() && !is_own(*ip)).collect();
    if outside.iter().any(|(ip, reply)| *ip == present || reply.answers_at_addr) {
        return None;
    }
    outside.iter().find(|(_, reply)| reply.answers_at_source).map(|(ip, _)| *ip)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_replaced_only_by_one_that_works_where_it_does_not() {
        let (own, present, next) = ("172.31.0.5", "198.51.100.1", "198.51.100.2");
        let reply = |seen_from: &str, answers_at_addr, answers_at_source| ReflectResponse {
            seen_from: seen_from.to_owned(),
            answers_at_addr,
            answers_at_source,
        };
        let table = [
            (vec![], None),
            (vec![reply(next, false, true)], Some(next)),
            (vec![reply(own, true, true), reply(next, false, true)], Some(next)),
            (vec![reply(own, false, true)], None),
            (vec![reply(next, false, false)], None),
            (vec![reply(next, true, true)], None),
            (vec![reply(next, false, true), reply(present, false, false)], None),
            (vec![reply("2001:db8::1", false, true)], None),
        ];
        for (replies, wanted) in table {
            let found =
                better_address(present.parse().unwrap(), &replies, |ip| ip.to_string() == own);
            assert_eq!(found.map(|ip| ip.to_string()).as_deref(), wanted, "{replies:?}");
        }
    }
}
