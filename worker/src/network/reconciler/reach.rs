//! Sends the probes that [`Reach`] is made of.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout};
use weft_model::NodeId;
use weft_overlay::{Mac, kernel::probe::echo::Echo, wireguard::paths::PathsStatus};

use crate::network::{
    desired::AssignmentIndex,
    reach::{
        DetourPeer, Link, LinkId, PERIOD, ROUND, Reach, Steering,
        prober::{Prober, Round},
    },
    tunnel::streams::engine_status,
};

/// File in the run directory, from which the next daemon takes up the detours.
const FILE: &str = "broken-paths";

pub(super) struct ReachMonitor {
    pub(super) reach: Arc<Mutex<Reach>>,
    pub(super) steering: Steering,
    run_dir: PathBuf,
    /// By VNI.
    sockets: BTreeMap<u32, Echo>,
    senders: BTreeMap<(u32, Mac), LinkId>,
    probers: BTreeMap<LinkId, Prober>,
    peers: BTreeMap<NodeId, DetourPeer>,
    /// Number of the last round, and the rounds up to the next: those without work are skipped.
    round: (u32, u32),
    due: Instant,
    allows_flows: bool,
}

impl ReachMonitor {
    pub(super) fn open(run_dir: &Path) -> Self {
        let stored = fs::read(run_dir.join(FILE)).ok();
        let reach: Reach =
            stored.and_then(|it| weft_proto::msgpack::decode(&it).ok()).unwrap_or_default();
        let (steering, reach) = (reach.steering(), Arc::new(Mutex::new(reach)));
        let (sockets, senders, probers, peers, round) = Default::default();
        Self {
            reach,
            steering,
            run_dir: run_dir.to_owned(),
            sockets,
            senders,
            probers,
            peers,
            round,
            due: Instant::now(),
            allows_flows: true,
        }
    }

    pub(super) fn follow(&mut self, indexed: &AssignmentIndex<'_>) {
        let wanted = indexed.probes();
        let mut reach = self.reach.lock();
        let vnis = BTreeSet::from_iter(
            wanted.values().flat_map(|probes| &probes.pairs).map(|pair| pair.vni),
        );
        self.allows_flows = !indexed.has_service_fault;
        // A network without its device is a fault that the reconciler reports.
        let open = |vni| Some((vni, Echo::open(vni, self.sockets.remove(&vni)).ok()?));
        self.sockets = vnis.into_iter().filter_map(open).collect();
        self.peers = indexed.detour_peers();
        reach.links.retain(|id, _| wanted.contains_key(id));
        reach.detours.retain(|node, _| self.peers.contains_key(node));
        self.probers.retain(|id, _| wanted.contains_key(id));
        self.senders.clear();
        for (id, probes) in wanted {
            let (link, prober) =
                (reach.links.entry(id).or_default(), self.probers.entry(id).or_default());
            (link.address, link.leads_to_task) = (Some(probes.address), probes.leads_to_task);
            self.senders.extend(probes.senders.into_iter().map(|sender| (sender, id)));
            prober.set_pairs(probes.pairs, Instant::now().into_std());
        }
    }

    /// Probes until the steering has changed. Cancel-safe.
    pub(super) async fn changed(&mut self) {
        loop {
            let steering = self.reach.lock().steering();
            if steering != self.steering {
                return self.take(steering);
            }
            if self.probers.is_empty() && steering.detours.is_empty() {
                return std::future::pending().await;
            }
            sleep_until(self.due).await;
            let mut paths = None;
            if !steering.detours.is_empty() {
                let status = timeout(ROUND * PERIOD, engine_status(&self.run_dir)).await;
                paths = status.ok().flatten().and_then(|status| status.paths);
            }
            let shared = Arc::clone(&self.reach);
            self.play_round(&mut shared.lock(), paths.as_ref());
        }
    }

    fn play_round(&mut self, reach: &mut Reach, paths: Option<&PathsStatus>) {
        let round = self.round.0.wrapping_add(self.round.1);
        reach.links.values_mut().for_each(|link| link.pass(self.round.1));
        let flooded = self.read(reach);
        let circumstances = Round {
            now: Instant::now().into_std(),
            time: SystemTime::now(),
            links: reach.links.len(),
            allows_flows: self.allows_flows,
            is_readable: &|vni| self.sockets.contains_key(&vni) && !flooded.contains(&vni),
        };
        for (id, link) in reach.links.iter_mut().filter(|(_, link)| link.is_due(round)) {
            let Some(prober) = self.probers.get_mut(id) else { continue };
            for (vni, frame) in
                prober.probe(link, &Round { time: SystemTime::now(), ..circumstances })
            {
                prober.has_small_mtu |= !self.sockets[&vni].send(&frame);
            }
            if id.encrypted
                && self.peers.get(&id.node).is_some_and(|peer| peer.needs_detour(link.health()))
            {
                reach.detours.entry(id.node).or_default();
            }
        }
        if let Some(paths) = paths {
            reach.detours.retain(|&node, detour| {
                let link = reach.links.get(&LinkId { node, encrypted: true });
                let health = link.map(Link::present_health).unwrap_or_default();
                self.peers.get(&node).is_some_and(|peer| {
                    detour.follow(peer, health, paths.peers.get(&peer.number).copied())
                })
            });
        }
        let is_busy = !reach.detours.is_empty() || reach.links.values().any(Link::needs_each_round);
        self.round = (round, if is_busy { 1 } else { PERIOD - round % PERIOD });
        self.due = Instant::now() + ROUND * self.round.1;
    }

    /// Returns the networks on which a missing answer proves nothing.
    fn read(&mut self, reach: &mut Reach) -> Vec<u32> {
        let flooded = self.sockets.iter().filter(|(vni, socket)| {
            !socket.read(|arrival| {
                let Some(id) = self.senders.get(&(**vni, arrival.source)) else { return };
                match reach.links.get_mut(id).zip(self.probers.get_mut(id)) {
                    Some((link, prober)) if arrival.is_answer => prober.take_answer(link, &arrival),
                    Some((link, _)) => link.note_request(),
                    None => {}
                }
            })
        });
        flooded.map(|(vni, _)| *vni).collect()
    }

    fn take(&mut self, steering: Steering) {
        for (link, health) in
            steering.avoided.iter().filter(|it| self.steering.avoided.get(it.0) != Some(it.1))
        {
            tracing::info!(node = %link.node.short(), link.encrypted, ?health, "the path to a node has changed");
        }
        for (node, usage) in
            steering.detours.iter().filter(|it| self.steering.detours.get(it.0) != Some(it.1))
        {
            tracing::info!(node = %node.short(), taken = usage.is_detour(), "the detour to a node has changed");
        }
        for link in self.steering.avoided.keys().filter(|link| !steering.avoided.contains_key(link))
        {
            tracing::info!(node = %link.node.short(), link.encrypted, "the path to a node is used again");
        }
        let file = self.run_dir.join(FILE);
        // Without the file, the next daemon needs some seconds to find the same.
        let _ = match steering == Steering::default() {
            true => fs::remove_file(file),
            false => {
                fs::write(file, rmp_serde::to_vec_named(&*self.reach.lock()).unwrap_or_default())
            }
        };
        self.steering = steering;
    }
}
