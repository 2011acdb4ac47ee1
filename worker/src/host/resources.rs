//! The resources of this host that can run out: disks, memory and tables of the kernel.

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use nix::sys::statvfs::statvfs;
use parking_lot::Mutex;
use weft_model::object::Shortage;
use weft_proto::disk::DiskUse;

/// Percentages of use that are reported.
const THRESHOLDS: [u32; 2] = [90, 97];
/// Points by which a use must fall below its threshold, so that the report does not flap.
const HYSTERESIS: u32 = 2;
/// A container's directories and configuration need this much.
const START_BYTES: u64 = 256 << 10;
const START_INODES: u64 = 32;
/// A snapshot of a disk freezes it for some seconds.
const STALLED: Duration = Duration::from_secs(15);

/// Returns why no container can start with its files in this directory.
pub fn start_error(directory: &Path) -> Option<String> {
    let disk = statvfs(directory).ok()?;
    // ext4 does not show in its flags that an error has made it read-only. This open writes nothing.
    let reason = match fs::File::options().write(true).open(directory.join("lock")) {
        Err(error) if error.kind() == ErrorKind::ReadOnlyFilesystem => "is read-only",
        Err(error) if error.raw_os_error() == Some(libc::EIO) => "has I/O errors",
        _ if disk.blocks() > 0
            && disk.blocks_available().saturating_mul(disk.fragment_size()) < START_BYTES
            && !takes_file(directory) =>
        {
            "has no space left"
        }
        _ if disk.files() > 0 && disk.files_free() < START_INODES => "has no inodes left",
        _ => return None,
    };
    Some(format!("the disk of {} {reason}", directory.display()))
}

/// Returns whether the disk of the state directory has been blocking writers for long. Call it regularly.
pub fn is_stalled(state_dir: &Path) -> bool {
    static ATTEMPT: Mutex<Option<(Instant, JoinHandle<()>)>> = Mutex::new(None);
    let mut attempt = ATTEMPT.lock();
    if attempt.as_ref().is_none_or(|(_, thread)| thread.is_finished()) {
        // The removal of a missing file waits as a write does, and wears no disk.
        let missing = state_dir.join("missing");
        let thread = thread::Builder::new().spawn(|| drop(fs::remove_file(missing)));
        *attempt = thread.ok().map(|thread| (Instant::now(), thread));
    }
    attempt.as_ref().is_some_and(|(began, _)| began.elapsed() > STALLED)
}

/// Root may use reserved blocks, but not all that count as free.
fn takes_file(directory: &Path) -> bool {
    let path = directory.join("space-test");
    let written = fs::write(&path, vec![1; START_BYTES as usize]);
    // Fails if the file was not created.
    let _ = fs::remove_file(path);
    written.is_ok()
}

/// Returns the resources that are nearly used up. `reported` is the last result.
pub fn shortages(
    disks: &[&Path],
    run_dir: &Path,
    mounted: Option<(u64, PathBuf)>,
    reported: &[Shortage],
) -> Vec<Shortage> {
    let use_of = |path: &Path| statvfs(path).ok().map(|disk| DiskUse::of(&disk));
    let disks = Vec::from_iter(disks.iter().filter_map(|path| use_of(path)));
    let (mounted, path) = mounted.unzip();
    let look = format!("df {}", path.unwrap_or_default().display());
    let uses = [
        ("mounted disk", mounted, look.as_str()),
        ("disk space", disks.iter().map(|disk| disk.blocks).max(), "weft system df"),
        ("inodes", disks.iter().map(|disk| disk.inodes).max(), "df -i; weft image prune"),
        ("run directory", use_of(run_dir).map(DiskUse::percent), "df /run"),
        ("memory", memory(), "weft stats"),
        ("conntrack table", connections(), "raise the sysctl net.netfilter.nf_conntrack_max"),
        ("file table", files(), "raise the sysctl fs.file-max"),
        ("process table", processes(), "weft stats"),
    ];
    let short = uses.into_iter().filter_map(|(resource, used, hint)| {
        let before = reported.iter().find(|shortage| shortage.resource == resource);
        let percent = threshold(used?, before.map_or(0, |shortage| shortage.percent))?;
        Some(Shortage { resource: resource.to_owned(), percent, hint: hint.to_owned() })
    });
    short.collect()
}

fn threshold(used: u64, reported: u32) -> Option<u32> {
    THRESHOLDS.into_iter().rfind(|threshold| {
        let slack = if reported >= *threshold { HYSTERESIS } else { 0 };
        used >= u64::from(threshold - slack)
    })
}

fn memory() -> Option<u64> {
    let text = fs::read_to_string("/proc/meminfo").ok()?;
    let field =
        |name: &str| text.split_once(name)?.1.split_whitespace().next()?.parse::<u64>().ok();
    let total = field("MemTotal:")?;
    percent(total.saturating_sub(field("MemAvailable:")?), total)
}

fn connections() -> Option<u64> {
    percent(
        number("sys/net/netfilter/nf_conntrack_count", 0)?,
        number("sys/net/netfilter/nf_conntrack_max", 0)?,
    )
}

fn files() -> Option<u64> {
    percent(number("sys/fs/file-nr", 0)?, number("sys/fs/file-nr", 2)?)
}

fn processes() -> Option<u64> {
    let limit = number("sys/kernel/pid_max", 0)?.min(number("sys/kernel/threads-max", 0)?);
    percent(number("loadavg", 4)?, limit)
}

/// Reads a field of a file in /proc.
fn number(file: &str, index: usize) -> Option<u64> {
    let text = fs::read_to_string(Path::new("/proc").join(file)).ok()?;
    text.split([' ', '\t', '\n', '/']).nth(index)?.parse().ok()
}

fn percent(used: u64, limit: u64) -> Option<u64> {
    used.saturating_mul(100).checked_div(limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn use_around_a_threshold_is_reported_once() {
        let mut reported = 0;
        let reports = [89, 90, 89, 96, 97, 95, 94, 87].map(|used| {
            reported = threshold(used, reported).unwrap_or(0);
            reported
        });
        assert_eq!(reports, [0, 90, 90, 90, 97, 97, 90, 0]);
    }

    #[test]
    fn formats_of_this_kernel_are_understood() {
        assert!([memory(), files(), processes()].iter().all(|used| matches!(used, Some(0..=100))));
    }
}
