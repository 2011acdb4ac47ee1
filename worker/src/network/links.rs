//! Status of this node's links.

mod path;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Status;
use weft_model::{NodeId, assignments::RelayingItem};
use weft_overlay::{
    Reconciler,
    wireguard::{
        self, PeerStatus, Reason,
        paths::{Paths, PathsStatus},
    },
};
use weft_proto::v1::{NodeLinksResponse, Relaying, TunnelPeer};

use super::{
    desired::AssignmentIndex,
    reach::{LinkId, Reach},
    tunnel::{LocalTunnel, streams::engine_status},
};
use crate::cluster::Assigned;

pub type SharedReach = Arc<Mutex<Reach>>;

/// Source of the status.
#[derive(Clone)]
pub struct Links {
    /// Queries the userspace process or the kernel.
    pub kernel: Arc<Reconciler>,
    pub reach: SharedReach,
    /// This node's end of the tunnel.
    pub end: watch::Receiver<Arc<LocalTunnel>>,
    /// Assignments, which list the other nodes.
    pub assigned: watch::Receiver<Assigned>,
    /// Directory of the userspace process, which also has the paths of the kernel's WireGuard.
    pub run_dir: PathBuf,
}

impl Links {
    /// Returns all links and dropped packets.
    pub async fn look(&self) -> Result<NodeLinksResponse, Status> {
        let (_, assignments) = self.assigned.borrow().clone();
        let reach = self.reach.lock().clone();
        let indexed = AssignmentIndex::new(&assignments).steered(reach.steering());
        let end = Arc::clone(&self.end.borrow());
        let (tunnel, paths) = (indexed.tunnel(&end), indexed.paths(&end));
        let mut status = wireguard::Status::default();
        let has_links = tunnel.is_some();
        if let Some(tunnel) = tunnel {
            let looked = self.kernel.tunnel_status(tunnel).await;
            let looked = looked.map_err(|error| Status::unavailable(error.to_string()))?;
            status = looked.map_err(|error| Status::unavailable(error.to_string()))?;
        }
        if paths.is_some() && status.paths.is_none() {
            let silent = || Status::unavailable("the process weft wire does not answer");
            status.paths = engine_status(&self.run_dir).await.ok_or_else(silent)?.paths;
        }
        let probing = indexed.relaying().zip(paths.as_ref());
        let peers = indexed.peers.iter().filter(|_| has_links).map(|(id, item)| {
            let seen = status.peers.get(&item.number).cloned().unwrap_or_default();
            let mut peer = peer(*id, &item.hostname, &seen);
            let ends = probing.and_then(|(relaying, paths)| {
                let is_probed = paths.peers.get(&item.number)?.usage.is_detour();
                relaying.nodes.get(id).filter(|_| is_probed).map(|other| (relaying, other))
            });
            match ends {
                Some(ends) => path::probed(&mut peer, ends, status.path(item.number)),
                None => path::of_open_nodes(&mut peer, &seen),
            }
            if let Some(detour) = reach
                .detours
                .get(id)
                .filter(|detour| detour.is_taken && peer.probed && peer.why.is_empty())
            {
                peer.why = match detour.is_for_loss {
                    true => "the WireGuard ports have lost packets; the relay port is in use",
                    false => "the WireGuard ports do not answer; the relay port does",
                }
                .to_owned();
            }
            if let Some(link) = reach.links.get(&LinkId { node: *id, encrypted: true }) {
                path::add_verdict(&mut peer, link);
            }
            peer
        });
        let port = indexed.cluster.map_or(0, |it| it.data_path_port);
        let plain = reach.links.iter().filter(|(id, _)| !id.encrypted).filter_map(|(id, link)| {
            let seen =
                PeerStatus { endpoint: Some((link.address?, port).into()), ..Default::default() };
            let mut peer =
                TunnelPeer { plain: true, ..peer(id.node, &link.address?.to_string(), &seen) };
            path::add_verdict(&mut peer, link);
            Some(peer)
        });
        let (peers, seen) = (peers.collect(), status.paths.clone().unwrap_or_default());
        let relaying = probing.map(|(item, paths)| relaying(item, paths, seen));
        Ok(NodeLinksResponse {
            peers,
            drops: drops(&status.drops),
            relaying,
            plain_peers: plain.collect(),
        })
    }
}

fn relaying(item: &RelayingItem, paths: &Paths, seen: PathsStatus) -> Relaying {
    let is_used = |number| paths.peers.get(&number).is_some_and(|peer| peer.is_relay);
    let relays = item.nodes.iter().filter(|(_, node)| is_used(node.number)).map(|(id, relay)| {
        let mut peer = peer(*id, &relay.hostname, &PeerStatus::default());
        path::probed(&mut peer, (item, relay), seen.peers.get(&relay.number).copied());
        peer
    });
    Relaying {
        port: paths.port.into(),
        relays: relays.collect(),
        is_relay: item.own.is_relay,
        relayed_bytes: seen.relayed,
        drops: seen
            .drops
            .iter()
            .map(|(reason, count)| (reason.word().to_owned(), *count))
            .collect(),
        error: seen.error.unwrap_or_default(),
    }
}

fn peer(id: NodeId, hostname: &str, seen: &PeerStatus) -> TunnelPeer {
    TunnelPeer {
        node_id: id.to_string(),
        hostname: hostname.to_owned(),
        endpoint: seen.endpoint.map(|endpoint| endpoint.to_string()).unwrap_or_default(),
        handshake_age: seen.handshake_age.map(|age| weft_proto::well_known::Duration {
            seconds: i64::try_from(age.as_secs()).unwrap_or(i64::MAX),
            nanos: age.subsec_nanos().cast_signed(),
        }),
        sent_bytes: seen.sent,
        received_bytes: seen.received,
        drops: drops(&seen.drops),
        ..TunnelPeer::default()
    }
}

fn drops(by_reason: &BTreeMap<Reason, u64>) -> BTreeMap<String, u64> {
    by_reason.iter().map(|(reason, count)| (word(*reason).to_owned(), *count)).collect()
}

fn word(reason: Reason) -> &'static str {
    match reason {
        Reason::Forged => "forged",
        Reason::Replayed => "replayed",
        Reason::Malformed => "malformed",
        Reason::ForeignInside => "foreign-inside",
        Reason::ForeignNetwork => "foreign-network",
        Reason::SpoofedSource => "spoofed-source",
        Reason::UnderLoad => "under-load",
        Reason::NoDestination => "no-destination",
        Reason::NoSession => "no-session",
        Reason::Device => "device",
        Reason::Congested => "congested",
    }
}
