//! Selection of the WireGuard implementation.

use std::path::Path;

use weft_model::{WireguardBackend, tunnel::LANES_MAX};
use weft_overlay::{
    kernel::{KernelError, wireguard_available},
    wireguard::Client,
};

/// Maximum number of CPUs with only one lane, which leaves the other CPU to the daemon and the
/// containers.
const CORES_OF_ONE_LANE: usize = 2;
/// Maximum number of lanes that are selected automatically; each carries several gigabits per
/// second.
const LANES: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    /// The kernel, or the userspace process.
    pub engine: WireguardBackend,
    pub reason: String,
    /// Parallel links to each other node.
    pub lanes: u16,
}

/// The kernel was requested, but has no WireGuard.
#[derive(Debug, thiserror::Error)]
#[error("cannot use --wireguard kernel")]
pub struct NoWireguard(#[source] KernelError);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WireguardConfig {
    /// Requested implementation; `None`: select automatically.
    pub engine: Option<WireguardBackend>,
    /// Parallel links; `None`: according to the number of CPUs.
    pub lanes: Option<u16>,
}

impl Choice {
    /// Selects an implementation. Checks the kernel, which may load its module. Blocks for some
    /// milliseconds.
    pub fn new(configured: WireguardConfig) -> Result<Self, NoWireguard> {
        use WireguardBackend::{Kernel, Userspace};
        let (engine, reason) = match configured.engine {
            Some(Kernel) => {
                wireguard_available().map_err(NoWireguard)?;
                (Kernel, "--wireguard kernel".to_owned())
            }
            Some(Userspace) => (Userspace, "--wireguard userspace".to_owned()),
            None => match wireguard_available() {
                Ok(()) => (Kernel, "this kernel has WireGuard".to_owned()),
                Err(error) => (Userspace, error.to_string()),
            },
        };
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Ok(Self { engine, reason, lanes: lanes(engine, cores, configured.lanes) })
    }

    /// Keeps the number of lanes of a running userspace process: packets that other nodes send on a
    /// removed lane are lost until they are notified. Blocks for some milliseconds.
    #[must_use]
    pub fn keeping_lanes(self, run_dir: &Path) -> Self {
        let running =
            (self.engine == WireguardBackend::Userspace).then(|| lanes_of(run_dir)).flatten();
        let lanes = running.unwrap_or(self.lanes);
        if lanes != self.lanes {
            tracing::warn!(
                lanes,
                wanted = self.lanes,
                "the userspace WireGuard process keeps its lanes until it is restarted"
            );
        }
        Self { lanes, ..self }
    }

    /// Returns the userspace implementation with one lane, for simulated nodes.
    pub(crate) fn in_memory() -> Self {
        Self { engine: WireguardBackend::Userspace, reason: "simulated node".to_owned(), lanes: 1 }
    }
}

/// Returns the lanes of a running and configured process.
fn lanes_of(run_dir: &Path) -> Option<u16> {
    let config = Client::connect(run_dir).ok()?.get().ok()?;
    let lanes = u16::try_from(config.identities.first()?.ports.len()).ok()?;
    (1..=LANES_MAX).contains(&lanes).then_some(lanes)
}

fn lanes(engine: WireguardBackend, cores: usize, configured: Option<u16>) -> u16 {
    match (engine, configured) {
        (WireguardBackend::Kernel, _) => 1,
        (WireguardBackend::Userspace, Some(configured)) => configured.clamp(1, LANES_MAX),
        (WireguardBackend::Userspace, None) if cores <= CORES_OF_ONE_LANE => 1,
        (WireguardBackend::Userspace, None) => u16::try_from((cores - 1).min(LANES)).unwrap_or(1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lanes_leave_a_cpu_for_other_work() {
        let table = [(1, 1), (2, 1), (3, 2), (4, 3), (9, 8), (64, 8)];
        for (cores, wanted) in table {
            assert_eq!(lanes(WireguardBackend::Userspace, cores, None), wanted, "{cores} cores");
            assert_eq!(lanes(WireguardBackend::Kernel, cores, Some(3)), 1);
        }
        assert_eq!(lanes(WireguardBackend::Userspace, 1, Some(4)), 4);
        assert_eq!(lanes(WireguardBackend::Userspace, 1, Some(99)), LANES_MAX);
    }

    #[test]
    fn choice_has_a_reason() {
        let configured = |engine| WireguardConfig { engine, lanes: None };
        let forced = Choice::new(configured(Some(WireguardBackend::Userspace))).unwrap();
        assert_eq!(
            (forced.engine, forced.reason.as_str()),
            (WireguardBackend::Userspace, "--wireguard userspace")
        );
        let own = Choice::new(configured(None)).unwrap();
        match Choice::new(configured(Some(WireguardBackend::Kernel))) {
            Ok(_) => assert_eq!(own.engine, WireguardBackend::Kernel),
            Err(error) => {
                assert_eq!(own.engine, WireguardBackend::Userspace);
                assert_eq!(own.reason, error.0.to_string());
            }
        }
    }
}
