//! The resource usage of a container.

use std::collections::BTreeMap;

use weft_proto::v1;

use crate::{objects, text::time::rfc3339};

objects! {
    pub struct Stats {
        "id" id: String,
        "name" name: String,
        "read" time: String,
        "preread" time_before: String,
        "cpu_stats" cpu: Cpu,
        "precpu_stats" cpu_before: Cpu,
        "memory_stats" memory: Memory,
        "pids_stats" pids: Pids,
        "blkio_stats" block: Block,
        "networks" networks: BTreeMap<String, Interface>,
    }

    pub struct Cpu {
        "cpu_usage" usage: CpuUsage,
        "system_cpu_usage" system: i64,
        "online_cpus" online: u32,
    }

    pub struct Memory {
        "usage" usage: u64,
        "limit" limit: u64,
        "stats" details: MemoryDetails,
    }

    pub struct Interface {
        "rx_bytes" rx_bytes: u64,
        "rx_packets" rx_packets: u64,
        "rx_errors" rx_errors: u64,
        "rx_dropped" rx_dropped: u64,
        "tx_bytes" tx_bytes: u64,
        "tx_packets" tx_packets: u64,
        "tx_errors" tx_errors: u64,
        "tx_dropped" tx_dropped: u64,
    }

    pub struct CpuUsage { "total_usage" total: u64 }
    pub struct MemoryDetails { "inactive_file" inactive_file: u64 }
    pub struct Pids { "current" current: u64 }
    pub struct Block { "io_service_bytes_recursive" bytes: [Transfer; 2] }
    pub struct Transfer { "op" op: &'static str, "value" bytes: u64 }
}

impl Stats {
    pub fn new(now: &v1::ContainerStats, before: &v1::ContainerStats) -> Self {
        let details = MemoryDetails { inactive_file: now.memory_inactive_file };
        let transfers = [("read", now.block_read_bytes), ("write", now.block_written_bytes)];
        Self {
            id: now.id.clone(),
            name: format!("/{}", now.name),
            time: rfc3339(now.time.as_ref()),
            time_before: rfc3339(before.time.as_ref()),
            cpu: cpu(now),
            cpu_before: cpu(before),
            memory: Memory { usage: now.memory_bytes, limit: now.memory_limit, details },
            pids: Pids { current: now.pids },
            block: Block { bytes: transfers.map(|(op, bytes)| Transfer { op, bytes }) },
            networks: now.networks.iter().map(|(name, it)| (name.clone(), interface(it))).collect(),
        }
    }
}

fn cpu(stats: &v1::ContainerStats) -> Cpu {
    // Clients use only differences of the time of all CPUs, so the counter may start anywhere.
    let time = stats.time.unwrap_or_default();
    let nanos = i128::from(time.seconds) * 1_000_000_000 + i128::from(time.nanos);
    let system = (nanos * i128::from(stats.online_cpus) % i128::from(i64::MAX)) as i64;
    Cpu { usage: CpuUsage { total: stats.cpu_nanos }, system, online: stats.online_cpus }
}

fn interface(stats: &v1::InterfaceStats) -> Interface {
    Interface {
        rx_bytes: stats.rx_bytes,
        rx_packets: stats.rx_packets,
        rx_errors: stats.rx_errors,
        rx_dropped: stats.rx_dropped,
        tx_bytes: stats.tx_bytes,
        tx_packets: stats.tx_packets,
        tx_errors: stats.tx_errors,
        tx_dropped: stats.tx_dropped,
    }
}
