//! Finds out which nodes with a public address share a private network with this one.
//!
//! Addresses do not tell: many networks use the same ones. A node is near if it answers with its
//! own certificate at its private address.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::{task::JoinSet, time::Instant};
use weft_identity::LiveIdentity;
use weft_model::{NodeId, assignments::AddressItem};

use super::answers;
use crate::node::{Joined, Node};

/// Interval at which probes that are due start.
const TICK: Duration = Duration::from_secs(1);
/// Minimum interval between probes of a node that has answered, and of one that has not.
const SETTLED: Duration = Duration::from_secs(30);
const UNANSWERED: Duration = Duration::from_secs(2);
const PROBES_MAX: usize = 32;

/// A node with its private and its public address.
type Target = (NodeId, SocketAddr, SocketAddr);

struct Finding {
    /// `None` until the node has answered at one of its addresses.
    near: Option<bool>,
    /// `None` while a probe runs.
    due: Option<Instant>,
}

pub(super) async fn run(node: &Weak<Node>, joined: &Arc<Joined>) {
    let Some(mut assigned) = node.upgrade().map(|node| node.worker().assigned()) else { return };
    let own = joined.member().node;
    let mut findings: BTreeMap<Target, Finding> = BTreeMap::new();
    let mut probes = JoinSet::new();
    loop {
        let items = assigned.borrow_and_update().1.addresses().clone();
        let target = |id: NodeId, item: &AddressItem| {
            let (private, public) = (item.private?.address, item.announced.address);
            (id != own && private != public).then_some((id, private, public))
        };
        let targets: BTreeSet<_> = items.iter().filter_map(|(id, it)| target(*id, it)).collect();
        findings.retain(|target, _| targets.contains(target));
        let now = Instant::now();
        for target in &targets {
            let first = Finding { near: None, due: Some(now) };
            let finding = findings.entry(*target).or_insert(first);
            if probes.len() < PROBES_MAX && finding.due.take_if(|due| *due <= now).is_some() {
                probes.spawn(probe(joined.identity.clone(), *target));
            }
        }
        if !items.is_empty() {
            let Some(node) = node.upgrade() else { return };
            keep_private_paths(&node, joined, &items, &targets);
            node.worker().choose_paths(|id, item| {
                target(id, item).is_some_and(|target| {
                    findings.get(&target).and_then(|it| it.near).unwrap_or(item.near)
                })
            });
        }
        tokio::select! {
            changed = assigned.changed() => if changed.is_err() {
                return;
            },
            Some(Ok((target, near))) = probes.join_next() => {
                // In a large cluster, a node starts about one probe per tick.
                let round = TICK * u32::try_from(targets.len()).unwrap_or(u32::MAX);
                let pause = round.max(if near.is_some() { SETTLED } else { UNANSWERED });
                if let Some(finding) = findings.get_mut(&target) {
                    // The containers of a node whose daemon is stopped keep their path.
                    finding.near = near.or(finding.near);
                    finding.due = Some(Instant::now() + pause);
                }
            }
            () = tokio::time::sleep(TICK), if !targets.is_empty() => {}
        }
    }
}

/// Returns whether a node is near, or `None` if it does not answer at all.
async fn probe(identity: LiveIdentity, target: Target) -> (Target, Option<bool>) {
    let (node, private, public) = target;
    let near = if answers(&identity, private, node).await {
        Some(true)
    } else if answers(&identity, public, node).await {
        // The daemon may have started between the two attempts.
        Some(answers(&identity, private, node).await)
    } else {
        None
    };
    (target, near)
}

/// Lets connections try the private addresses, and saves those of the managers for the next start.
fn keep_private_paths(
    node: &Node,
    joined: &Joined,
    items: &BTreeMap<NodeId, AddressItem>,
    targets: &BTreeSet<Target>,
) {
    let (own, is_ipv4) = (joined.member().node, joined.member().address.is_ipv4());
    let others = items.iter().filter(|(id, _)| **id != own);
    let announced: BTreeSet<_> = others.map(|(_, item)| item.announced.address).collect();
    joined.identity.update_private_paths(|paths| {
        // Raft knows a manager by its former public address for a while.
        paths.retain(|public, (id, _)| items.contains_key(id) && !announced.contains(public));
        paths.extend(targets.iter().map(|(id, private, public)| (*public, (*id, *private))));
        paths.extend(items.iter().filter_map(|(id, item)| {
            Some((item.announced.address, (*id, item.second.filter(|it| it.is_ipv4() == is_ipv4)?)))
        }));
    });
    let (managers, paths) = (node.known_managers(), joined.identity.private_paths());
    let of_managers = managers.iter().filter_map(|public| Some((*public, *paths.get(public)?)));
    if let Err(error) = node.update_member(joined, |it| it.private_paths = of_managers.collect()) {
        tracing::warn!(%error, "failed to save the managers' private addresses");
    }
}
