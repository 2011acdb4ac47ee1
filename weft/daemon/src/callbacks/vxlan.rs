//! Finds out whether plain overlay networks reach a closed node. A firewall may close the cluster
//! port alone, which Swarm needs only on managers.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::sync::watch;
use weft_model::Assignments;
use weft_proto::v1::{
    ProbeNodesRequest, ProbeTarget, dispatcher_service_client::DispatcherServiceClient,
};
use weft_worker::{diagnostics::doctor::probe::Probe, network::desired::AssignmentIndex};

use super::{recheck, save};
use crate::{
    membership::Closure,
    node::{Joined, Node},
};

/// Timeout for the manager, which asks the senders.
const ANSWER: Duration = Duration::from_secs(6);
/// Pause after a test in which nobody has taken part.
const AGAIN: Duration = Duration::from_secs(2);
/// Maximum number of nodes that send test packets.
const SENDERS_MAX: usize = 3;

pub(super) async fn run(
    node: &Weak<Node>,
    joined: &Arc<Joined>,
    mut closed: watch::Receiver<bool>,
) {
    while closed.wait_for(|closed| *closed).await.is_ok() {
        let lost = packets_are_lost(node, joined).await;
        if let Some(lost) = lost.filter(|lost| *lost != joined.member().closure.no_vxlan) {
            save(node, joined, |it| Closure { no_vxlan: it.closed && lost, ..it }).await;
        }
        tokio::time::sleep(if lost.is_some() { recheck(node) } else { AGAIN }).await;
    }
}

/// Lets other nodes send packets to the VXLAN port. This node sends none, which could open a router
/// for them.
async fn packets_are_lost(node: &Weak<Node>, joined: &Joined) -> Option<bool> {
    let worker = Arc::clone(node.upgrade()?.worker());
    let manager = worker.session_status().borrow().manager?;
    let assignments = Arc::clone(&worker.assigned().borrow().1);
    let (own, token) = (joined.member().data_path, rand::random());
    let targets = senders(&assignments)?;
    let probe = Probe { token, own, size: None, sends: BTreeSet::new(), awaits: BTreeSet::new() };
    let request = ProbeNodesRequest { token: token.to_vec(), size: 0, targets };
    let ended = Arc::new(AtomicBool::new(false));
    let until = Arc::clone(&ended);
    let arrived = weft_proto::task::spawn_blocking(move || probe.run_while(&until));
    let channel = weft_identity::channel(&joined.identity, &manager.into());
    let mut client = DispatcherServiceClient::new(channel);
    let answer = tokio::time::timeout(ANSWER, client.probe_nodes(request)).await;
    ended.store(true, Ordering::Relaxed);
    let sent = answer.ok()?.ok()?.into_inner().nodes.len();
    let arrived = arrived.await.ok()?.ok()?.len();
    (sent > 0).then_some(arrived < sent)
}

/// Picks the managers, or other nodes if the managers have separate addresses for overlay networks.
fn senders(assignments: &Assignments) -> Option<Vec<ProbeTarget>> {
    let indexed = AssignmentIndex::new(assignments);
    let (cluster, own) = (indexed.cluster?, indexed.node?.data_path);
    let others = cluster.members.iter().filter(|it| **it != own && it.is_ipv4() == own.is_ipv4());
    let others = others.map(|path| assignments.announced_for(*path));
    let is_manager = |ip: &IpAddr| cluster.managers.iter().any(|manager| manager.ip() == *ip);
    let (managers, workers): (Vec<_>, Vec<_>) =
        others.filter(|ip| !cluster.no_vxlan.contains(ip)).partition(is_manager);
    let target = |address: IpAddr| ProbeTarget {
        address: address.to_string(),
        ports: vec![cluster.data_path_port.into()],
        own_ports: Vec::new(),
    };
    let chosen = if managers.is_empty() { workers } else { managers };
    Some(chosen.into_iter().take(SENDERS_MAX).map(target).collect())
}
