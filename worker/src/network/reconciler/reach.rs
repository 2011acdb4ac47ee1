//! Sends the probes that [`Reach`] is made of.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use tokio::time::{Instant, sleep_until, timeout};
use weft_model::NodeId;
use weft_overlay::{Mac, kernel::probe::echo::Echo, wireguard::paths::PathsStatus};

use crate::{
    mutex::lock,
    network::{
        desired::AssignmentIndex,
        reach::{LinkId, PERIOD, ROUND, Reach, Steering},
        tunnel::streams::engine_status,
    },
};

/// File in the run directory, from which the next daemon takes up the detours.
const FILE: &str = "broken-paths";
/// Time in which another node learns of a new member. It would count an earlier probe as spoofed.
const SETTLE: Duration = Duration::from_secs(2);

pub(super) struct ReachMonitor {
    pub(super) reach: Arc<Mutex<Reach>>,
    pub(super) steering: Steering,
    run_dir: PathBuf,
    /// By VNI.
    sockets: BTreeMap<u32, Echo>,
    senders: BTreeMap<(u32, Mac), LinkId>,
    probers: BTreeMap<LinkId, Prober>,
    /// Numbers of the nodes whose links can take a detour.
    numbers: BTreeMap<NodeId, u64>,
    /// Number of the last round, and the rounds up to the next: those without work are skipped.
    round: (u32, u32),
    due: Instant,
}

#[derive(Default)]
struct Prober {
    /// VNI and frame, with the time from which it may be sent.
    frames: Vec<((u32, Vec<u8>), Instant)>,
    turn: usize,
    /// Time of the first probe that has no answer.
    asked: Option<SystemTime>,
}

impl ReachMonitor {
    pub(super) fn open(run_dir: &Path) -> Self {
        let stored = fs::read(run_dir.join(FILE)).ok();
        let reach: Reach =
            stored.and_then(|it| weft_proto::msgpack::decode(&it).ok()).unwrap_or_default();
        let (steering, reach) = (reach.steering(), Arc::new(Mutex::new(reach)));
        let (sockets, senders, probers, numbers, round) = Default::default();
        Self {
            reach,
            steering,
            run_dir: run_dir.to_owned(),
            sockets,
            senders,
            probers,
            numbers,
            round,
            due: Instant::now(),
        }
    }

    pub(super) fn follow(&mut self, indexed: &AssignmentIndex<'_>) {
        let (wanted, mut reach, settled) =
            (indexed.probes(), lock(&self.reach), Instant::now() + SETTLE);
        let vnis =
            BTreeSet::from_iter(wanted.values().flat_map(|it| &it.frames).map(|(vni, _)| *vni));
        // A network without its device is a fault that the reconciler reports.
        let open = |vni| Some((vni, Echo::open(vni, self.sockets.remove(&vni)).ok()?));
        self.sockets = vnis.into_iter().filter_map(open).collect();
        self.numbers = indexed.open_peers();
        reach.links.retain(|id, _| wanted.contains_key(id));
        reach.detours.retain(|node, _| self.numbers.contains_key(node));
        self.probers.retain(|id, _| wanted.contains_key(id));
        self.senders.clear();
        for (id, probes) in wanted {
            let (link, prober) =
                (reach.links.entry(id).or_default(), self.probers.entry(id).or_default());
            (link.address, link.leads_to_task) = (Some(probes.address), probes.leads_to_task);
            self.senders.extend(probes.senders.into_iter().map(|sender| (sender, id)));
            let dated = probes.frames.into_iter().map(|frame| {
                let known = prober.frames.iter().find(|(known, _)| *known == frame);
                (frame, known.map_or(settled, |(_, from)| *from))
            });
            prober.frames = dated.collect();
        }
    }

    /// Probes until the steering has changed. Cancel-safe.
    pub(super) async fn changed(&mut self) {
        loop {
            let steering = lock(&self.reach).steering();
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
            self.play_round(&mut lock(&shared), paths.as_ref());
        }
    }

    fn play_round(&mut self, reach: &mut Reach, paths: Option<&PathsStatus>) {
        let (round, now) = (self.round.0.wrapping_add(self.round.1), Instant::now());
        reach.links.values_mut().for_each(|link| link.pass(self.round.1));
        let flooded = self.read(reach);
        for (id, link) in reach.links.iter_mut().filter(|(_, link)| link.is_due(round)) {
            let Some(prober) = self.probers.get_mut(id) else { continue };
            prober.turn =
                (prober.turn + usize::from(link.is_waiting())) % prober.frames.len().max(1);
            let usable = prober
                .frames
                .iter()
                .filter(|((vni, _), from)| *from <= now && !flooded.contains(vni));
            let usable =
                usable.filter_map(|((vni, frame), _)| Some((self.sockets.get(vni)?, frame)));
            let Some((socket, frame)) = usable.cycle().nth(prober.turn) else { continue };
            if !link.is_waiting() {
                prober.asked = Some(SystemTime::now());
            }
            socket.send(frame);
            link.note_probe();
            if id.encrypted && link.is_broken() && self.numbers.contains_key(&id.node) {
                reach.detours.entry(id.node).or_default();
            }
        }
        if let Some(paths) = paths {
            reach.detours.retain(|&node, detour| {
                let link = reach.links.get(&LinkId { node, encrypted: true });
                let path = self.numbers.get(&node).and_then(|number| paths.peers.get(number));
                detour.step(link.is_some_and(|it| it.is_broken()), path.map(|it| it.way))
            });
        }
        let is_busy = !reach.detours.is_empty() || reach.links.values().any(|it| it.is_waiting());
        self.round = (round, if is_busy { 1 } else { PERIOD - round % PERIOD });
        self.due = Instant::now() + ROUND * self.round.1;
    }

    /// Returns the networks on which a missing answer proves nothing.
    fn read(&self, reach: &mut Reach) -> Vec<u32> {
        let flooded = self.sockets.iter().filter(|(vni, socket)| {
            !socket.read(|arrival| {
                let Some(id) = self.senders.get(&(**vni, arrival.source)) else { return };
                let took = || arrival.at.duration_since(self.probers.get(id)?.asked?).ok();
                match reach.links.get_mut(id) {
                    Some(link) if arrival.is_answer => link.note_answer(took()),
                    Some(link) => link.note_request(),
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
        let file = self.run_dir.join(FILE);
        // Without the file, the next daemon needs some seconds to find the same.
        let _ = match steering == Steering::default() {
            true => fs::remove_file(file),
            false => {
                fs::write(file, rmp_serde::to_vec_named(&*lock(&self.reach)).unwrap_or_default())
            }
        };
        self.steering = steering;
    }
}
