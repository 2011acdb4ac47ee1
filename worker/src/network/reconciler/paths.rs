//! Timing of the path MTU probes.

use std::{
    collections::BTreeMap,
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::time::{Instant, sleep_until, timeout};
use weft_overlay::{
    Dataplane, Overlay,
    kernel::{
        KernelError,
        probe::{EncryptedPaths, PathMtus, Paths, ProbeReader},
    },
    wireguard::paths::Way,
};

use crate::network::tunnel::streams::engine_status;

/// Interval at which the received probes are read.
const READ: Duration = Duration::from_secs(1);
/// Interval of probes while nothing changes. The receiver keeps each for 25 s, so one may be lost.
const SEND: Duration = Duration::from_secs(10);
/// Time in which the other nodes learn of a new key or interface. They would count an earlier probe
/// as forged.
const SETTLE: Duration = Duration::from_secs(2);
/// File in the run directory with the narrow paths of encrypted networks, for the next daemon. The
/// probes of plain networks are kept by the kernel.
const NARROW_FILE: &str = "narrow-paths.json";

pub(super) struct PathMonitor {
    reader: ProbeReader,
    /// `None` while this node shares no plain overlay with another.
    paths: Option<Paths>,
    known: PathMtus,
    next_read: Instant,
    next_send: Instant,
    encrypted: EncryptedMonitor,
}

impl PathMonitor {
    pub(super) fn open(run_dir: &Path) -> Result<Self, KernelError> {
        let (mut reader, now) = (ProbeReader::open()?, Instant::now());
        // The limits of an earlier daemon stay in place.
        let known = reader.read().unwrap_or_default();
        let encrypted = EncryptedMonitor::open(run_dir, now);
        Ok(Self { reader, paths: None, known, next_read: now, next_send: now, encrypted })
    }

    /// Returns the MTU of the paths. Plain probes take precedence, because routers may fragment the
    /// packets of the tunnel.
    pub(super) fn known(&self) -> PathMtus {
        let mut all = self.encrypted.paths.narrow().clone();
        all.extend(&self.known);
        all
    }

    /// Sets the paths to those that the overlays of `desired` use.
    pub(super) fn follow(&mut self, desired: &Dataplane, mtu: Option<u32>) {
        if self.encrypted.paths.follow(desired, mtu) {
            self.encrypted.settle(Instant::now());
        }
        self.encrypted.follow_detours(desired);
        let overlays = desired.networks.values().filter_map(|network| network.kind.overlay());
        // These probes are neither encrypted nor authenticated.
        let plain = overlays.filter(|overlay| !matches!(overlay, Overlay::Encrypted(_)));
        let members = plain.flat_map(|overlay| desired.remote_members(overlay));
        let paths = desired.underlay.as_ref().zip(mtu).map(|(underlay, mtu)| Paths {
            vtep: underlay.vtep,
            port: underlay.port,
            mtu,
            nodes: members.map(|(_, node)| node).collect(),
        });
        let paths = paths.filter(|paths| !paths.nodes.is_empty());
        if paths != self.paths {
            (self.paths, self.next_send) = (paths, Instant::now());
        }
    }

    /// Probes the paths until the MTU of one has changed. Cancel-safe.
    pub(super) async fn changed(&mut self) {
        let is_unused = self.paths.is_none() && self.encrypted.paths.is_empty();
        if is_unused && self.known().is_empty() {
            return std::future::pending().await;
        }
        loop {
            sleep_until(self.next_read).await;
            self.encrypted.notice_other_ways().await;
            let (now, before) = (Instant::now(), self.known());
            self.next_read = now + READ;
            self.probe_plain(now);
            self.encrypted.probe(now);
            let found = self.known();
            for (node, mtu) in &found {
                let expected = self.paths.as_ref().map(|paths| &paths.mtu);
                if Some(mtu) != before.get(node).or(expected) {
                    tracing::info!(%node, mtu, "the path MTU has changed");
                }
            }
            if found != before {
                return;
            }
        }
    }

    fn probe_plain(&mut self, now: Instant) {
        let found = self.reader.read().unwrap_or_else(|_| self.known.clone());
        // The other node may have missed our probes, or needs more sizes.
        if let Some(paths) = &self.paths
            && (found != self.known || now >= self.next_send)
        {
            self.next_send = now + SEND;
            if let Err(error) = paths.probe(&found) {
                tracing::debug!(%error, "failed to send path MTU probes");
            }
        }
        self.known = found;
    }
}

/// Timing of the probes inside encrypted networks.
struct EncryptedMonitor {
    paths: EncryptedPaths,
    run_dir: PathBuf,
    /// Endpoint and last way of the nodes whose paths can change, by number.
    ways: BTreeMap<u64, (IpAddr, Option<Way>)>,
    file: PathBuf,
    next_send: Instant,
    /// While probes wait for [`SETTLE`]: the time after which no further change delays them.
    deadline: Option<Instant>,
}

impl EncryptedMonitor {
    fn open(run_dir: &Path, now: Instant) -> Self {
        let (file, run_dir) = (run_dir.join(NARROW_FILE), run_dir.to_owned());
        let stored = fs::read(&file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let paths = EncryptedPaths::new(stored.unwrap_or_default(), now.into_std());
        Self { paths, run_dir, ways: BTreeMap::new(), file, next_send: now, deadline: None }
    }

    fn follow_detours(&mut self, desired: &Dataplane) {
        let peers = desired.paths.iter().flat_map(|paths| &paths.peers);
        let ways = peers.filter(|(_, peer)| peer.usage.is_detour()).filter_map(|(number, _)| {
            let endpoint = desired.tunnel.as_ref()?.nodes.get(number)?.endpoint;
            Some((*number, (endpoint, self.ways.get(number).and_then(|(_, way)| *way))))
        });
        self.ways = ways.collect();
    }

    /// Measures again when packets to a node take another way. Cancel-safe.
    async fn notice_other_ways(&mut self) {
        if self.ways.is_empty() {
            return;
        }
        let Ok(Some(status)) = timeout(READ, engine_status(&self.run_dir)).await else { return };
        let (now, mut has_changed) = (Instant::now(), false);
        for (number, (endpoint, known)) in &mut self.ways {
            let Some(path) = status.path(*number) else { continue };
            if known.replace(path.way) != Some(path.way) {
                self.paths.outdate(*endpoint, now.into_std());
                has_changed = true;
            }
        }
        if has_changed {
            self.next_send = self.next_send.min(now + SETTLE);
        }
    }

    fn settle(&mut self, now: Instant) {
        self.next_send = (now + SETTLE).min(*self.deadline.get_or_insert(now + SEND));
    }

    fn probe(&mut self, now: Instant) {
        let changed = self.paths.read(now.into_std());
        if changed && let Err(error) = self.store() {
            tracing::debug!(%error, file = %self.file.display(), "failed to store the path MTUs");
        }
        if now >= self.next_send || changed && self.deadline.is_none() {
            (self.next_send, self.deadline) = (now + SEND, None);
            self.paths.probe();
        }
    }

    fn store(&self) -> std::io::Result<()> {
        if self.paths.narrow().is_empty() {
            return fs::remove_file(&self.file);
        }
        fs::write(&self.file, serde_json::to_vec(self.paths.narrow())?)
    }
}
