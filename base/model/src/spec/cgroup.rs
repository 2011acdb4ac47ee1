//! Limits and other settings of a container's cgroups.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::{Field, Invalid};

/// Values that the kernel accepts.
const SHARES: RangeInclusive<u64> = 2..=262_144;
const PERIOD: RangeInclusive<u64> = 1_000..=1_000_000;
const QUOTA: RangeInclusive<u64> = 1_000..=(1 << 44) - 1;

/// Resource limits of a container; 0: unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Bytes.
    pub memory: u64,
    /// Billionths of a CPU.
    pub nano_cpus: u64,
    /// Processes and threads.
    pub pids: u64,
}

/// Settings of a container's cgroups; 0 or empty: the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CgroupOptions {
    pub cpu_shares: u64,
    /// Microseconds of CPU time in each period.
    pub cpu_quota: u64,
    pub cpu_period: u64,
    /// A list such as `0-3,8`.
    pub cpuset_cpus: String,
    /// Bytes of memory plus swap; -1: unlimited swap.
    pub memory_swap: i64,
    pub memory_reservation: u64,
}

impl CgroupOptions {
    pub(super) fn check(&self, limits: Limits) -> Result<(), Invalid> {
        for (field, value, range) in [
            (Field::CpuShares, self.cpu_shares, SHARES),
            (Field::CpuPeriod, self.cpu_period, PERIOD),
            (Field::CpuQuota, self.cpu_quota, QUOTA),
        ] {
            if value != 0 && !range.contains(&value) {
                let reason = format!("must be from {} to {}", range.start(), range.end());
                return Err(Invalid::new(field, value, reason));
            }
        }
        if limits.nano_cpus > 0 && self.cpu_quota + self.cpu_period > 0 {
            let reason =
                format!("cannot be combined with {} or {}", Field::CpuQuota, Field::CpuPeriod);
            return Err(Invalid::new(Field::Cpus, limits.nano_cpus as f64 / 1e9, reason));
        }
        if !self.cpuset_cpus.is_empty() && cpu_list(&self.cpuset_cpus).is_none() {
            let reason = "must be a list of CPUs such as 0-3,8";
            return Err(Invalid::new(Field::CpusetCpus, &self.cpuset_cpus, reason));
        }
        self.check_memory(limits.memory)
    }

    fn check_memory(&self, memory: u64) -> Result<(), Invalid> {
        let swap = self.memory_swap;
        if swap > 0 && memory == 0 {
            return Err(Invalid::new(Field::MemorySwap, swap, "requires a memory limit"));
        }
        if swap < -1 || (swap > 0 && swap.unsigned_abs() < memory) {
            let reason = format!("must be -1, or at least the memory limit of {memory} bytes");
            return Err(Invalid::new(Field::MemorySwap, swap, reason)
                .hint("give the sum of memory and swap"));
        }
        if memory > 0 && self.memory_reservation > memory {
            let reason = format!("must not exceed the memory limit of {memory} bytes");
            return Err(Invalid::new(Field::MemoryReservation, self.memory_reservation, reason));
        }
        Ok(())
    }
}

/// Parses the list format of cpuset(7).
pub fn cpu_list(text: &str) -> Option<Vec<RangeInclusive<u16>>> {
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some(first.parse().ok()?..=last.parse().ok()?).filter(|range| !range.is_empty())
    };
    text.split(',').map(range).collect()
}
