//! The counters of a container's cgroups and network interfaces.

use std::{collections::BTreeMap, fs};

use weft_proto::v1::{ContainerStats, InterfaceStats};

use super::Embedded;
use crate::{ContainerId, NetNamespace, pid};

impl Embedded {
    /// Returns `None` unless the container runs.
    pub fn counters(&self, id: &ContainerId) -> Option<ContainerStats> {
        let pid = pid::running_pid(&self.layout(id))?;
        let kept = self.kept(id).ok()?;
        let mut stats = kept.applied.counters();
        if kept.config.network != NetNamespace::Host {
            stats.networks = interfaces(pid);
        }
        Some(stats)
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
