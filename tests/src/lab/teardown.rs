//! Processes that belong to a lab although a test has started them outside of its cgroups. They
//! have the lab's directory in their command line or their mounts.

use std::{fs, path::Path};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use weft_lab::Cgroups;

use super::{TIMEOUT, wait::eventually};

/// Kills the processes that mention the lab in `dir`.
pub fn end_strays(dir: &Path) {
    eventually("the processes of the lab have ended", TIMEOUT, || {
        let left = processes(dir, &Cgroups::found(Vec::new()));
        for pid in &left {
            // The process may have ended by itself.
            let _ = kill(Pid::from_raw(*pid), Signal::SIGKILL);
        }
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    });
}

/// Returns the processes of the lab in `dir`, except this one.
pub fn processes(dir: &Path, cgroups: &Cgroups) -> Vec<i32> {
    let name = dir.file_name().expect("the lab's directory has a name").to_string_lossy();
    let mut pids = cgroups.processes();
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Ok(pid) = entry.file_name().to_string_lossy().parse::<i32>() else { continue };
        let mentions = |file: &str| {
            let text = fs::read(entry.path().join(file)).unwrap_or_default();
            String::from_utf8_lossy(&text).contains(&*name)
        };
        if mentions("cmdline") || mentions("mountinfo") {
            pids.push(pid);
        }
    }
    pids.sort_unstable();
    pids.dedup();
    let own = std::process::id().cast_signed();
    pids.retain(|pid| *pid != own && !ended(*pid));
    pids
}

/// Returns whether a process has ended. A zombie counts as ended.
fn ended(pid: i32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit(") ").next().is_none_or(|rest| rest.is_empty() || rest.starts_with('Z'))
}
