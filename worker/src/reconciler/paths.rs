//! Timing of the path MTU probes.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use weft_overlay::{
    Dataplane, Overlay,
    kernel::{
        KernelError,
        probe::{PathMtus, Paths, ProbeReader},
    },
};

/// Interval at which the received probes are read.
const READ: Duration = Duration::from_secs(1);
/// Interval of probes while nothing changes. The receiver keeps each for 25 s, so one may be lost.
const SEND: Duration = Duration::from_secs(10);

pub(super) struct PathMonitor {
    reader: ProbeReader,
    /// `None` while this node shares no plain overlay with another.
    paths: Option<Paths>,
    known: PathMtus,
    next_read: Instant,
    next_send: Instant,
}

impl PathMonitor {
    pub(super) fn open() -> Result<Self, KernelError> {
        let (mut reader, now) = (ProbeReader::open()?, Instant::now());
        // The limits of an earlier daemon stay in place.
        let known = reader.read().unwrap_or_default();
        Ok(Self { reader, paths: None, known, next_read: now, next_send: now })
    }

    pub(super) fn known(&self) -> PathMtus {
        self.known.clone()
    }

    /// Sets the paths to those that the plain overlays of `desired` use.
    pub(super) fn follow(&mut self, desired: &Dataplane, mtu: Option<u32>) {
        let overlays = desired.networks.values().filter_map(|network| network.kind.overlay());
        // Probes are neither encrypted nor authenticated.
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
        let Some(paths) = &self.paths else { return std::future::pending().await };
        loop {
            sleep_until(self.next_read).await;
            let now = Instant::now();
            self.next_read = now + READ;
            let found = self.reader.read().unwrap_or_else(|_| self.known.clone());
            let changed = found != self.known;
            // The other node may have missed our probes, or needs more sizes.
            if changed || now >= self.next_send {
                self.next_send = now + SEND;
                if let Err(error) = paths.probe(&found) {
                    tracing::debug!(%error, "failed to send path MTU probes");
                }
            }
            for (node, mtu) in &found {
                if *mtu != self.known.get(node).copied().unwrap_or(paths.mtu) {
                    tracing::info!(%node, mtu, "the path MTU has changed");
                }
            }
            if changed {
                self.known = found;
                return;
            }
        }
    }
}
