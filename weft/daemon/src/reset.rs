//! Removes Weft from a host: the daemon, its kernel objects and its files.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs, io,
    os::unix::ffi::OsStringExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::Context as _;
use nix::{
    errno::Errno,
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{net::UnixStream, time::Instant};
use weft_worker::{
    plugins,
    reset::{Containers, reset},
};

use super::{foreign, lock, membership::MembershipStore, settings};
use crate::args::DaemonArgs;

/// Unit installed by the package and by `make install`.
const UNIT: &str = "weft.service";
/// Exists if systemd is the init system, see sd_booted(3).
const SYSTEMD: &str = "/run/systemd/system";
/// Maximum time for the daemon to exit.
const END_WITHIN: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(20);
/// Files of the daemon in directories that may contain other files.
pub(crate) const IN_STATE_DIR: [&str; 38] = [
    "assignments",
    "assignments.changes",
    "assignments.changes.new",
    "assignments.new",
    "audit.json",
    "audit.json.1",
    "backups.json",
    "backups.json.new",
    "space-test",
    "flows.json",
    "flows.json.new",
    "attachments",
    "attachments.json",
    "attachments.json.new",
    "attachments.new",
    "containers",
    foreign::FILE,
    "identity",
    "images",
    "local",
    "lock",
    "logs",
    "member.copy",
    "member.copy.new",
    "member.left",
    "member.json",
    "member.json.new",
    "member.new",
    weft_migrations::files::DEFAULTS,
    weft_migrations::files::FORMAT,
    weft_migrations::files::LEFT_BEHIND,
    plugins::DIRECTORY,
    "raft",
    "shared-layers",
    "volumes",
    weft_worker::runtime::volumes::OWN_DISK,
    weft_worker::runtime::volumes::HOST_PATHS,
    "wireguard",
];
const IN_RUN_DIR: [&str; 19] = [
    "attachments",
    "broken-paths",
    "containers",
    "environments",
    "environments.new",
    "dns.sock",
    "gateway.sock",
    "narrow-paths.json",
    "answers.json",
    "answers.json.new",
    plugins::DIRECTORY,
    "routers",
    "state.key",
    "state.key.new",
    weft_worker::agent::stand_in::SOCKET,
    "tunnel",
    "weft.sock",
    "wire.lock",
    "wire.sock",
];

/// Parses a whole command line; `None` unless it runs a daemon.
pub type ParseArgs = fn(&[OsString]) -> Option<DaemonArgs>;

/// A Weft installation on this host, with or without a running daemon.
#[derive(Debug)]
pub struct Installed {
    pub state_dir: PathBuf,
    pub run_dir: PathBuf,
    daemon: Option<Pid>,
}

/// Things that a reset has left in place.
#[derive(Debug, Default)]
pub struct Remaining {
    /// The stopped systemd unit.
    pub unit: Option<String>,
    /// Directories that contain files of other programs.
    pub directories: Vec<PathBuf>,
}

impl Installed {
    /// Finds the installation. The directories are those of the running daemon, otherwise those of
    /// `wanted` and the configuration file. Returns `None` if none of them has the state directory
    /// that belongs to the run directory.
    pub async fn find(wanted: DaemonArgs, parse: ParseArgs) -> anyhow::Result<Option<Self>> {
        let (state_dir, run_dir) = settings::directories(&wanted)?;
        let daemon = daemon(&run_dir).await;
        let told = daemon.and_then(|pid| arguments(pid, parse));
        let (state_dir, run_dir) = match &told {
            Some(told) => settings::directories(told)?,
            None if wanted.state_dir.is_some() => (state_dir, run_dir),
            None => {
                // The configured state directory belongs to the configured run directory only.
                let (_, configured) = settings::directories(&DaemonArgs::default())?;
                if !is_same(&run_dir, &configured) {
                    return Ok(None);
                }
                (state_dir, run_dir)
            }
        };
        Ok(Some(Self { state_dir, run_dir, daemon }))
    }

    pub fn has_state_in(&self, directory: &Path) -> bool {
        is_same(&self.state_dir, directory)
    }

    pub fn is_running(&self) -> bool {
        self.daemon.is_some()
    }

    pub fn is_member(&self) -> bool {
        MembershipStore::new(&self.state_dir).is_member()
    }

    /// Stops the daemon and the containers, and removes the kernel objects and files. With
    /// [`Containers::Keep`], the state directory is kept.
    ///
    /// # Errors
    /// If something cannot be removed. The state directory is then kept, and the reset can be
    /// repeated.
    pub async fn remove(&self, containers: Containers) -> anyhow::Result<Remaining> {
        if containers == Containers::Remove {
            // The mounts of plugins end with them.
            ensure_no_mounts(&self.state_dir, Some(plugins::DIRECTORY))?;
        }
        let unit = self.stop().await?;
        fs::create_dir_all(&self.state_dir)
            .with_context(|| format!("cannot use directory {}", self.state_dir.display()))?;
        foreign::record(&self.state_dir, &IN_STATE_DIR)?;
        let _only = lock::take(&self.state_dir).await?;
        let failures = reset(&self.state_dir, &self.run_dir, containers).await?;
        anyhow::ensure!(failures.is_empty(), "{}", failures.join("; "));
        ensure_no_mounts(&self.run_dir, None)?;
        if containers == Containers::Remove {
            ensure_no_mounts(&self.state_dir, None)?;
        }
        let mut left = Remaining { unit, directories: Vec::new() };
        let mut erase = |directory: &Path, default: &str, names: &[&str]| {
            let all = directory == Path::new(default);
            let foreign = if all { BTreeSet::new() } else { foreign::recorded(directory)? };
            let erased = erase(directory, &|name| all || names.contains(&name), &foreign);
            let erased =
                erased.with_context(|| format!("cannot remove {}", directory.display()))?;
            if !erased {
                left.directories.push(directory.to_owned());
            }
            anyhow::Ok(())
        };
        erase(&self.run_dir, settings::RUN_DIR, &IN_RUN_DIR)?;
        if containers == Containers::Remove {
            erase(&self.state_dir, settings::STATE_DIR, &IN_STATE_DIR)?;
        }
        Ok(left)
    }

    /// Stops the daemon; returns the systemd unit that would have restarted it.
    async fn stop(&self) -> anyhow::Result<Option<String>> {
        if let Some(unit) = self.unit() {
            let stopped = systemctl(&["stop", &unit]).context("cannot run systemctl")?;
            anyhow::ensure!(stopped.is_some(), "cannot stop {unit}: see systemctl status {unit}");
            return Ok(Some(unit));
        }
        let Some(pid) = self.daemon else { return Ok(None) };
        let until = Instant::now() + END_WITHIN;
        let mut signal = Some(Signal::SIGTERM);
        loop {
            match kill(pid, signal.take()) {
                Err(Errno::ESRCH) => return Ok(None),
                Err(errno) => anyhow::bail!("cannot stop the daemon, process {pid}: {errno}"),
                Ok(()) if is_zombie(pid) => return Ok(None),
                Ok(()) if Instant::now() > until => {
                    anyhow::bail!("the daemon, process {pid}, did not exit within {END_WITHIN:?}")
                }
                Ok(()) => tokio::time::sleep(POLL).await,
            }
        }
    }

    /// Returns the systemd unit of the daemon, even if it is only waiting to be restarted.
    fn unit(&self) -> Option<String> {
        if !Path::new(SYSTEMD).exists() {
            return None;
        }
        let property = |unit: &str, name: &str| {
            let found = systemctl(&["show", "--value", "--property", name, unit]).ok()??;
            Some(found.trim().to_owned())
        };
        let Some(pid) = self.daemon else {
            let default = self.run_dir == Path::new(settings::RUN_DIR);
            let state = property(UNIT, "ActiveState").filter(|_| default)?;
            // At shutdown the unit itself runs the reset, which must not wait for it.
            let is_caller = property(UNIT, "ControlPID")? == std::process::id().to_string();
            return (state != "inactive" && !is_caller).then(|| UNIT.to_owned());
        };
        let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
        let unit = groups.split(['/', '\n']).find(|name| name.ends_with(".service"))?.to_owned();
        // A daemon started manually belongs to the unit of a login session.
        (property(&unit, "MainPID")? == pid.to_string()).then_some(unit)
    }
}

/// Whether two paths name the same directory, which need not exist.
fn is_same(one: &Path, other: &Path) -> bool {
    let resolved = |path: &Path| fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    resolved(one) == resolved(other)
}

/// Returns whether all threads of a process have ended. It accepts signals until it is reaped.
fn is_zombie(pid: Pid) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    status.contains("\nState:\tZ") && status.contains("\nThreads:\t1\n")
}

/// Runs systemctl and returns its output, or `None` if it fails.
fn systemctl(words: &[&str]) -> io::Result<Option<String>> {
    let output = Command::new("systemctl").args(words).stdin(Stdio::null()).output()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    Ok(output.status.success().then_some(text))
}

/// Returns the process that listens on the daemon's socket.
async fn daemon(run_dir: &Path) -> Option<Pid> {
    let line = UnixStream::connect(settings::socket(run_dir)).await.ok()?;
    line.peer_cred().ok()?.pid().map(Pid::from_raw)
}

/// Returns the arguments of a running daemon, with absolute paths.
fn arguments(pid: Pid, parse: ParseArgs) -> Option<DaemonArgs> {
    let line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let words = line.split(|byte| *byte == 0).map(|word| OsString::from_vec(word.to_vec()));
    let mut words: Vec<OsString> = words.collect();
    // Each argument ends with a NUL.
    words.pop();
    let mut told = parse(&words)?;
    let from = fs::read_link(format!("/proc/{pid}/cwd")).ok()?;
    for path in [&mut told.config, &mut told.state_dir, &mut told.run_dir].into_iter().flatten() {
        *path = from.join(&*path);
    }
    Some(told)
}

/// Removes the entries of a directory selected by `ours`, except for `foreign`, and the directory itself
/// if it is empty. Returns whether it was empty.
fn erase(
    directory: &Path,
    ours: &dyn Fn(&str) -> bool,
    foreign: &BTreeSet<PathBuf>,
) -> io::Result<bool> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true),
        entries => entries?,
    };
    let mut empty = true;
    for entry in entries {
        let entry = entry?;
        let path = entry.path();
        // The paths below a directory follow it in their order.
        let next_foreign = foreign.range(path.clone()..).next();
        if !entry.file_name().to_str().is_some_and(ours) || next_foreign == Some(&path) {
            empty = false;
        } else if next_foreign.is_some_and(|next| next.starts_with(&path)) {
            empty &= erase(&path, &|_| true, foreign)?;
        } else if entry.file_type()?.is_dir() {
            fs::remove_dir_all(path)?;
        } else {
            fs::remove_file(path)?;
        }
    }
    match fs::remove_dir(directory) {
        // The directory is a mount point and remains, empty.
        Err(error) if empty && error.kind() != io::ErrorKind::ResourceBusy => Err(error),
        Ok(()) | Err(_) => Ok(empty),
    }
}

/// Fails if something is mounted below the directory, because its files would be deleted.
fn ensure_no_mounts(directory: &Path, except: Option<&str>) -> anyhow::Result<()> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").context("cannot list mounts")?;
    match mounted_below(directory, except, &mounts) {
        Some(point) => anyhow::bail!("{} is a mount point: unmount it first", point.display()),
        None => Ok(()),
    }
}

/// Returns the first mount point below a directory; `mounts` has the format of
/// proc_pid_mountinfo(5).
fn mounted_below(directory: &Path, except: Option<&str>, mounts: &str) -> Option<PathBuf> {
    let points = mounts.lines().filter_map(|line| line.split(' ').nth(4)).map(unescaped);
    let counts = |point: &PathBuf| except.is_none_or(|it| !point.starts_with(directory.join(it)));
    points
        .map(PathBuf::from)
        .filter(counts)
        .find(|point| point != directory && point.starts_with(directory))
}

/// Decodes octal escapes for spaces, tabs, newlines and backslashes.
fn unescaped(text: &str) -> String {
    let pairs = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    pairs.iter().fold(text.to_owned(), |text, (escaped, plain)| text.replace(escaped, plain))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_files_are_kept() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("state");
        fs::create_dir_all(directory.join("containers/c1")).unwrap();
        fs::write(directory.join("lock"), "").unwrap();
        fs::write(directory.join("notes"), "mine").unwrap();
        let ours = |name: &str| IN_STATE_DIR.contains(&name);
        let erase = |directory: &Path, ours| erase(directory, &ours, &BTreeSet::new());
        assert!(!erase(&directory, ours).unwrap());
        let left: Vec<_> =
            fs::read_dir(&directory).unwrap().map(|e| e.unwrap().file_name()).collect();
        assert_eq!(left, ["notes"]);
        fs::remove_file(directory.join("notes")).unwrap();
        assert!(erase(&directory, ours).unwrap());
        assert!(!directory.exists());
        assert!(erase(&directory, ours).unwrap(), "a directory that is gone");
    }

    #[test]
    fn only_mount_points_below_the_directory_are_found() {
        let mounts = "\
1 0 0:1 / / rw - ext4 /dev/vda rw
2 1 0:2 / /var/lib/weft rw - ext4 /dev/vdb rw
3 1 0:3 / /var/lib/weft-old/x rw - ext4 /dev/vdc rw";
        let below = |mounts: &str| mounted_below(Path::new("/var/lib/weft"), None, mounts);
        assert_eq!(below(mounts), None);
        let more = format!("{mounts}\n4 1 0:4 / /var/lib/weft/my\\040disk rw - ext4 /dev/vdd rw");
        assert_eq!(below(&more), Some("/var/lib/weft/my disk".into()));
    }
}
