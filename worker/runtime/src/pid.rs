//! Finds the main process of a container without its shim. A pid counts only with the boot and the
//! start time that the shim saved.

use std::{fs, path::Path};

use super::{ContainerId, Phase, layout::Layout, status::ShimStatus};

pub(super) fn saved_status(layout: &Layout) -> Option<ShimStatus> {
    ShimStatus::parse(&fs::read_to_string(layout.status()).ok()?)
}

/// Returns whether a container without a shim was created before the last boot or reset. The run
/// directory need not be in memory.
pub(super) fn is_of_earlier_boot(layout: &Layout) -> bool {
    !layout.run.exists() || saved_status(layout).is_some_and(|report| report.boot != boot_id())
}

/// Returns the first process of a running container.
pub(super) fn running_pid(layout: &Layout) -> Option<i32> {
    let report = saved_status(layout).filter(|report| report.boot == boot_id())?;
    report.status.pid.filter(|pid| start_ticks(*pid) == Some(report.pid_start))
}

/// Returns the phase that the shim has saved, without a connection to it; `None` if there is none,
/// or if the process has ended and its result is not saved.
pub fn saved_phase(run_dir: &Path, state_dir: &Path, id: &ContainerId) -> Option<Phase> {
    let layout = Layout::new(run_dir, state_dir, id);
    let phase = saved_status(&layout)?.status.phase;
    (phase != Phase::Running || running_pid(&layout).is_some()).then_some(phase)
}

pub(super) fn boot_id() -> String {
    let text = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    text.trim().to_owned()
}

/// Returns field 22 of proc_pid_stat(5), the start time, which together with the pid identifies a
/// process.
pub(super) fn start_ticks(pid: i32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(')')?.1.split_whitespace().nth(19)?.parse().ok()
}
