//! Writing of the limits of one controller, in the formats of cgroup version 1 and 2.

use std::io;
use std::path::Path;

use weft_model::spec::ContainerSpec;

use super::{Controller, DeviceRule, devices};

/// Period of a CPU quota (the kernel's default).
const CPU_PERIOD_US: u64 = 100_000;
/// Default weights of version 1 and 2.
const CPU_SHARES: u64 = 1024;
const CPU_WEIGHT: u64 = 100;

#[derive(Clone, Copy)]
pub(super) enum Version {
    One,
    Two,
}

impl Version {
    pub(super) fn oom_file(self) -> &'static str {
        match self {
            Self::One => "memory.oom_control",
            Self::Two => "memory.events",
        }
    }
}

/// A failed write, with the file's name.
type Failed = (&'static str, io::Error);

/// Describes what a spec requires of a controller, if anything.
pub(super) fn wanted(controller: Controller, spec: &ContainerSpec) -> Option<String> {
    let (limits, options) = (spec.limits, &spec.cgroup);
    Some(match controller {
        Controller::Memory if limits.memory > 0 => format!("memory limit of {} B", limits.memory),
        Controller::Memory if options.memory_reservation > 0 => "memory reservation".to_owned(),
        Controller::Cpu if limits.nano_cpus > 0 => {
            format!("CPU limit of {} millicores", limits.nano_cpus / 1_000_000)
        }
        Controller::Cpu if options.cpu_quota > 0 => "CPU quota".to_owned(),
        Controller::Cpu if options.cpu_shares > 0 => "CPU shares".to_owned(),
        Controller::Pids if limits.pids > 0 => format!("limit of {} processes", limits.pids),
        Controller::Cpuset if !options.cpuset_cpus.is_empty() => {
            format!("CPU set {}", options.cpuset_cpus)
        }
        // In a user namespace, no process can create devices or restrict them.
        Controller::Devices if !weft_image::user_namespace::is_inside() => {
            "device rules (CAP_MKNOD is dropped)".to_owned()
        }
        _ => return None,
    })
}

/// Writes the limits of one controller. For devices, see [`set_devices`].
pub(super) fn set(
    dir: &Path,
    version: Version,
    controller: Controller,
    spec: &ContainerSpec,
) -> Result<(), Failed> {
    match controller {
        Controller::Memory => {
            set_memory(dir, version, spec)?;
            reserve_memory(dir, version, spec.cgroup.memory_reservation)
        }
        Controller::Cpu => set_cpu(dir, version, spec),
        Controller::Pids if spec.limits.pids == 0 => write(dir, "pids.max", "max"),
        Controller::Pids => write(dir, "pids.max", spec.limits.pids),
        Controller::Cpuset => write(dir, "cpuset.cpus", &spec.cgroup.cpuset_cpus),
        _ => Ok(()),
    }
}

fn set_memory(dir: &Path, version: Version, spec: &ContainerSpec) -> Result<(), Failed> {
    let memory = spec.limits.memory;
    let (max, swap, unlimited) = match version {
        Version::One => ("memory.limit_in_bytes", "memory.memsw.limit_in_bytes", "-1"),
        Version::Two => ("memory.max", "memory.swap.max", "max"),
    };
    if memory == 0 {
        let _ = write(dir, swap, unlimited);
        return write(dir, max, unlimited);
    }
    // By default as much swap as memory, as in Docker.
    let sum = u64::try_from(spec.cgroup.memory_swap)
        .map(|sum| if sum == 0 { memory.saturating_mul(2) } else { sum });
    let value = match (sum, version) {
        (Err(_), _) => unlimited.to_owned(),
        (Ok(sum), Version::One) => sum.to_string(),
        (Ok(sum), Version::Two) => sum.saturating_sub(memory).to_string(),
    };
    // In version 1 the sum may never be below the memory limit, so it comes first when both rise and
    // last when both fall. Kernels without swap accounting lack the file.
    let _ = write(dir, swap, &value);
    write(dir, max, memory)?;
    write(dir, swap, &value)
        .or_else(|failed| if spec.cgroup.memory_swap > 0 { Err(failed) } else { Ok(()) })
}

fn reserve_memory(dir: &Path, version: Version, bytes: u64) -> Result<(), Failed> {
    match version {
        // The file is deprecated, and a plain memory limit must not depend on it.
        Version::One if bytes == 0 => write(dir, "memory.soft_limit_in_bytes", -1).or(Ok(())),
        Version::One => write(dir, "memory.soft_limit_in_bytes", bytes),
        Version::Two => write(dir, "memory.low", bytes),
    }
}

fn set_cpu(dir: &Path, version: Version, spec: &ContainerSpec) -> Result<(), Failed> {
    let options = &spec.cgroup;
    let period = if options.cpu_period == 0 { CPU_PERIOD_US } else { options.cpu_period };
    let quota = match spec.limits.nano_cpus {
        0 => options.cpu_quota,
        nanos => (nanos / (1_000_000_000 / CPU_PERIOD_US)).max(1000),
    };
    let shares = if options.cpu_shares == 0 { CPU_SHARES } else { options.cpu_shares };
    match version {
        Version::One => write(dir, "cpu.shares", shares)?,
        Version::Two => {
            write(dir, "cpu.weight", (shares * CPU_WEIGHT / CPU_SHARES).clamp(1, 10_000))?
        }
    }
    match (quota, version) {
        (0, Version::One) => write(dir, "cpu.cfs_quota_us", -1),
        (_, Version::One) => {
            write(dir, "cpu.cfs_period_us", period)?;
            write(dir, "cpu.cfs_quota_us", quota)
        }
        (0, Version::Two) => write(dir, "cpu.max", "max"),
        (_, Version::Two) => write(dir, "cpu.max", format!("{quota} {period}")),
    }
}

fn write(dir: &Path, file: &'static str, value: impl ToString) -> Result<(), Failed> {
    std::fs::write(dir.join(file), value.to_string()).map_err(|error| (file, error))
}

/// Denies access to all devices but Docker's list and those of `rules`.
pub(super) fn set_devices(
    dir: &Path,
    version: Version,
    rules: &[DeviceRule],
) -> Result<(), Failed> {
    match version {
        Version::One => {
            write(dir, "devices.deny", "a")?;
            devices::lines(rules).try_for_each(|line| write(dir, "devices.allow", line))
        }
        Version::Two => devices::attach(dir, rules).map_err(|error| ("BPF device program", error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_version_2() {
        let dir = tempfile::tempdir().unwrap();
        let mut spec = ContainerSpec::new("web", &[]);
        (spec.limits.memory, spec.cgroup.memory_swap, spec.cgroup.memory_reservation) =
            (30, 40, 20);
        (spec.cgroup.cpu_shares, spec.cgroup.cpu_quota) = (512, 25_000);
        for controller in [Controller::Memory, Controller::Cpu] {
            set(dir.path(), Version::Two, controller, &spec).unwrap();
        }
        let read = |file| std::fs::read_to_string(dir.path().join(file)).unwrap();
        let files = ["memory.max", "memory.swap.max", "memory.low", "cpu.weight", "cpu.max"];
        assert_eq!(files.map(read), ["30", "10", "20", "50", "25000 100000"]);
    }
}
