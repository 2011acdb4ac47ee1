//! The counters of a container's cgroups and network interfaces.

use std::{collections::BTreeMap, fs};

use weft_proto::v1::{ContainerStats, InterfaceStats};

use super::Embedded;
use crate::{ContainerId, NetNamespace, cgroup::Applied, pid};

/// The places of a running container's counters.
#[derive(Debug)]
pub struct Meter {
    pid: i32,
    start: u64,
    cgroups: Applied,
    has_network: bool,
}

impl Embedded {
    /// Returns `None` unless the container runs.
    pub fn meter(&self, id: &ContainerId) -> Option<Meter> {
        let pid = pid::running_pid(&self.layout(id))?;
        let kept = self.kept(id).ok()?;
        Some(Meter {
            pid,
            start: pid::start_ticks(pid)?,
            has_network: kept.config.network != NetNamespace::Host,
            cgroups: kept.applied,
        })
    }
}

impl Meter {
    /// Returns `None` if the process has ended.
    pub fn counters(&self) -> Option<ContainerStats> {
        self.complete(self.cgroups.counters())
    }

    /// Like [`Self::counters`], with only processor time, memory in use, and traffic.
    pub fn usage(&self) -> Option<ContainerStats> {
        self.complete(self.cgroups.usage())
    }

    fn complete(&self, mut stats: ContainerStats) -> Option<ContainerStats> {
        if self.has_network {
            stats.networks = interfaces(self.pid);
        }
        (pid::start_ticks(self.pid) == Some(self.start)).then_some(stats)
    }
}

/// Reads the counters in the format of proc_net(5).
fn interfaces(pid: i32) -> BTreeMap<String, InterfaceStats> {
    let interface = |line: &str| {
        let (name, numbers) =
            line.trim_start().split_once(':').filter(|(name, _)| *name != "lo")?;
        let numbers: Vec<u64> = numbers.split_whitespace().filter_map(|n| n.parse().ok()).collect();
        let [rx_bytes, rx_packets, rx_errors, rx_dropped] = *numbers.first_chunk()?;
        let [tx_bytes, tx_packets, tx_errors, tx_dropped] = *numbers.get(8..)?.first_chunk()?;
        Some((
            name.to_owned(),
            InterfaceStats {
                rx_bytes,
                rx_packets,
                rx_errors,
                rx_dropped,
                tx_bytes,
                tx_packets,
                tx_errors,
                tx_dropped,
            },
        ))
    };
    fs::read_to_string(format!("/proc/{pid}/net/dev"))
        .unwrap_or_default()
        .lines()
        .filter_map(interface)
        .collect()
}
