//! Finds out at which of their other private addresses the nodes beyond a NAT can be reached, as
//! through a VPN. Egress rules close those, and treat the rest as addresses of other machines.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::{task::JoinSet, time::Instant};
use weft_model::NodeId;

use super::answers;
use crate::node::{Joined, Node};

/// Interval at which probes that are due start.
const TICK: Duration = Duration::from_secs(1);
/// Minimum interval between the probes of one address.
const PAUSE: Duration = Duration::from_secs(30);
const PROBES_MAX: usize = 8;

pub(super) async fn run(node: &Weak<Node>, joined: &Arc<Joined>) {
    let Some(mut assigned) = node.upgrade().map(|node| node.worker().assigned()) else { return };
    let own = joined.member().node;
    let mut started: BTreeMap<(NodeId, SocketAddr), Instant> = BTreeMap::new();
    let mut probes = JoinSet::new();
    loop {
        let assignments = Arc::clone(&assigned.borrow_and_update().1);
        let targets =
            assignments.cluster().map(|cluster| cluster.unproven(own)).unwrap_or_default();
        drop(assignments);
        // In a large cluster, a node starts about one probe per tick.
        let pause = PAUSE.max(TICK * u32::try_from(targets.len()).unwrap_or(u32::MAX));
        started.retain(|target, start| targets.contains(target) && start.elapsed() < pause);
        for &(peer, address) in &targets {
            if probes.len() < PROBES_MAX && !started.contains_key(&(peer, address)) {
                started.insert((peer, address), Instant::now());
                let identity = joined.identity.clone();
                probes.spawn(async move {
                    answers(&identity, address, peer).await.then_some((peer, address.ip()))
                });
            }
        }
        tokio::select! {
            changed = assigned.changed() => if changed.is_err() {
                return;
            },
            Some(ended) = probes.join_next() => if let Ok(Some((peer, address))) = ended {
                let Some(node) = node.upgrade() else { return };
                tracing::info!(%peer, %address, "a node beyond a NAT answers at a private address");
                node.worker().prove_address(peer, address);
            },
            () = tokio::time::sleep(TICK), if !targets.is_empty() => {}
        }
    }
}
