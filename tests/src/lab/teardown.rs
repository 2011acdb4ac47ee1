//! Cleanup of a lab. The guardian kills every process in the lab's cgroups, and every process that
//! has the lab's directory in its command line or mounts. Then it removes the cgroups and the
//! directory. This also works after a test was killed. Containers outlive their daemon by design,
//! so waiting for the daemons is not enough.

use std::{
    fs,
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::cgroup::Cgroups;

const TIMEOUT: Duration = Duration::from_secs(10);
const STEP: Duration = Duration::from_millis(20);

/// Cleans up the lab in `dir`, and returns what could not be removed.
pub fn end(dir: &Path, cgroups: &Cgroups) -> Vec<String> {
    let until = Instant::now() + TIMEOUT;
    let mut left;
    loop {
        left = processes(dir, cgroups);
        for pid in &left {
            let _ = kill(Pid::from_raw(*pid), Signal::SIGKILL);
        }
        for cgroup in cgroups.below() {
            // Paused containers die only when they are thawed.
            let _ = fs::write(cgroup.join("freezer.state"), "THAWED");
        }
        if left.is_empty() || Instant::now() > until {
            break;
        }
        sleep(STEP);
    }
    let mut named: Vec<String> = left.iter().map(|pid| describe(*pid)).collect();
    for cgroup in cgroups.below() {
        // A cgroup stays busy for a moment after its last process has ended.
        while fs::remove_dir(&cgroup).is_err() && cgroup.exists() {
            if Instant::now() > until {
                named.push(format!("cgroup {}", cgroup.display()));
                break;
            }
            sleep(STEP);
        }
    }
    if let Err(error) = fs::remove_dir_all(dir)
        && dir.exists()
    {
        named.push(format!("{}: {error}", dir.display()));
    }
    named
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

fn describe(pid: i32) -> String {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    format!("process {pid} {}", String::from_utf8_lossy(&line).replace('\0', " "))
}
