//! Configuration of a container. It is saved in the container's state directory, so that `list`
//! returns it after a restart.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weft_image::config::{DEFAULT_PATH, merge_env};
use weft_model::secret::SecretUse;
use weft_model::spec::{Mount, Ulimit};

use super::{Error, ulimits};

/// Maximum length of an ID, which is used as a file name, a cgroup name and an argument.
const MAX_ID: usize = 64;
/// Default time between the stop signal and SIGKILL (Docker's).
pub const DEFAULT_STOP_GRACE: Duration = Duration::from_secs(10);
/// Smallest accepted memory limit (Docker's).
pub const MIN_MEMORY: u64 = 6 << 20;

/// A container ID: 1 to 64 characters of `[A-Za-z0-9_.-]`, starting with a letter or digit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ContainerId(String);

impl ContainerId {
    /// # Errors
    /// `Error::BadId` for an invalid ID.
    pub fn new(text: impl Into<String>) -> Result<Self, Error> {
        let text = text.into();
        let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
        let first = text.chars().next().is_some_and(|c| c.is_ascii_alphanumeric());
        if first && text.len() <= MAX_ID && text.chars().all(good) {
            Ok(Self(text))
        } else {
            Err(Error::BadId { id: text })
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ContainerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl TryFrom<String> for ContainerId {
    type Error = Error;
    fn try_from(text: String) -> Result<Self, Error> {
        Self::new(text)
    }
}

impl From<ContainerId> for String {
    fn from(id: ContainerId) -> Self {
        id.0
    }
}

/// Source of the root file system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Image {
    /// A directory of the host, never written to: each container has its own layer on top.
    Rootfs(PathBuf),
    /// Unpacked layers of an image.
    Layers {
        /// The name that the user gave.
        name: String,
        /// Digest of the image's config.
        id: String,
        /// Directories, the top layer first; relative ones start at the state directory.
        layers: Vec<PathBuf>,
    },
}

/// Network namespace of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetNamespace {
    /// A new one, held by the shim, with DNS sockets.
    #[default]
    Own,
    /// The namespace of the daemon.
    Host,
    /// The namespace at this path (`/proc/PID/ns/net` of another container).
    Join(PathBuf),
}

/// Resource limits; `None` means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Bytes.
    pub memory: Option<u64>,
    /// Thousandths of a CPU.
    pub cpu_millis: Option<u32>,
    /// Processes and threads.
    pub pids: Option<u32>,
}

/// A file in the container's /etc that Weft writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EtcFile {
    ResolvConf,
    Hosts,
    Hostname,
}

impl EtcFile {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::ResolvConf => "resolv.conf",
            Self::Hosts => "hosts",
            Self::Hostname => "hostname",
        }
    }
}

/// Everything needed to create a container. `new` fills in Docker's defaults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerConfig {
    pub id: ContainerId,
    pub name: String,
    pub image: Image,
    /// Command and arguments.
    pub args: Vec<String>,
    /// `KEY=VALUE`, on top of the defaults PATH, HOSTNAME, HOME (and TERM with a terminal).
    pub env: Vec<String>,
    /// Keep the environment in the run directory only. After a reboot it is lost, and the container
    /// cannot be renewed.
    #[serde(default)]
    pub env_in_run_dir: bool,
    /// Absolute; created if missing.
    pub cwd: PathBuf,
    /// UTS name. Empty: the first twelve characters of the ID, as in Docker.
    pub hostname: String,
    /// Contents of the files that Weft writes in /etc; `hostname` is also that of /etc/hostname.
    pub resolv_conf: String,
    pub hosts: String,
    pub network: NetNamespace,
    pub limits: Limits,
    /// Volumes have a name. Those that do not exist are created.
    pub mounts: Vec<Mount>,
    /// Files whose contents are given at each start.
    #[serde(default)]
    pub secrets: Vec<SecretUse>,
    /// Make the root file system read-only.
    pub read_only: bool,
    /// Kernel settings below /proc/sys by dotted name, as in Docker's `--sysctl`.
    pub sysctls: BTreeMap<String, String>,
    /// Capabilities without `CAP_`, or `ALL`, added to and removed from Docker's default set. A
    /// capability in both lists is added.
    pub cap_add: Vec<String>,
    pub cap_drop: Vec<String>,
    /// Linux number of the signal that `stop` sends first.
    pub stop_signal: i32,
    pub stop_grace: Duration,
    pub labels: BTreeMap<String, String>,
    /// `USER[:GROUP]`, as names or numbers of the container's own /etc/passwd and /etc/group;
    /// empty: root.
    #[serde(default)]
    pub user: String,
    /// Give the main process a terminal. Its output goes to the log.
    pub tty: bool,
    /// Give the main process an input that `attach` clients write to, instead of /dev/null.
    #[serde(default)]
    pub open_stdin: bool,
    /// Close the input when the first client that writes to it detaches. Ignored with a terminal.
    #[serde(default)]
    pub stdin_once: bool,
    /// Allow all capabilities, devices and system calls, and hide only Weft's own keys.
    #[serde(default)]
    pub privileged: bool,
    /// Prevent programs such as `sudo` from gaining privileges.
    #[serde(default)]
    pub no_new_privileges: bool,
    /// Disable the system call filter.
    #[serde(default)]
    pub seccomp_unconfined: bool,
    /// Run an init process that forwards signals and reaps orphans.
    #[serde(default)]
    pub init: bool,
    #[serde(default)]
    pub ulimits: Vec<Ulimit>,
    /// Size of /dev/shm in bytes; 0: 64 MiB.
    #[serde(default)]
    pub shm_size: u64,
    /// Devices of the host, `HOST[:CONTAINER[:rwm]]`.
    #[serde(default)]
    pub devices: Vec<String>,
    /// Additional groups, as names or numbers of the container's own /etc/group.
    #[serde(default)]
    pub groups: Vec<String>,
}

impl ContainerConfig {
    pub fn new(id: ContainerId, image: Image, args: Vec<String>) -> Self {
        Self {
            name: id.to_string(),
            id,
            image,
            args,
            env: Vec::new(),
            env_in_run_dir: false,
            cwd: PathBuf::from("/"),
            hostname: String::new(),
            resolv_conf: String::new(),
            hosts: String::new(),
            network: NetNamespace::Own,
            limits: Limits::default(),
            mounts: Vec::new(),
            secrets: Vec::new(),
            read_only: false,
            sysctls: BTreeMap::new(),
            cap_add: Vec::new(),
            cap_drop: Vec::new(),
            stop_signal: libc::SIGTERM,
            stop_grace: DEFAULT_STOP_GRACE,
            labels: BTreeMap::new(),
            user: String::new(),
            tty: false,
            open_stdin: false,
            stdin_once: false,
            privileged: false,
            no_new_privileges: false,
            seccomp_unconfined: false,
            init: false,
            ulimits: Vec::new(),
            shm_size: 0,
            devices: Vec::new(),
            groups: Vec::new(),
        }
    }

    /// Returns the name that the container's kernel reports.
    pub fn effective_hostname(&self) -> &str {
        if self.hostname.is_empty() {
            let end = self.id.as_str().len().min(12);
            &self.id.as_str()[..end]
        } else {
            &self.hostname
        }
    }

    /// Returns the environment in the given order, defaults first, each name once.
    pub fn effective_env(&self) -> Vec<String> {
        let hostname = format!("HOSTNAME={}", self.effective_hostname());
        let defaults = [DEFAULT_PATH, &hostname, "TERM=xterm", "HOME=/root"];
        let kept = |entry: &&str| self.tty || !entry.starts_with("TERM=");
        merge_env(&defaults.into_iter().filter(kept).collect::<Vec<_>>(), &self.env)
    }

    /// Checks everything that does not depend on the host.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.args.first().is_none_or(String::is_empty) {
            return Err(Error::NoCommand { id: self.id.clone() });
        }
        if !self.cwd.is_absolute() {
            return Err(Error::CwdNotAbsolute { cwd: self.cwd.clone() });
        }
        let words = self.args.iter().chain(&self.env).chain([&self.hostname, &self.user]);
        if let Some(word) = words.into_iter().find(|w| w.contains('\0')) {
            return Err(Error::NulInText { text: word.escape_debug().to_string() });
        }
        if let Some(entry) = self.env.iter().find(|e| e.find('=').is_none_or(|at| at == 0)) {
            return Err(Error::BadEnv { entry: entry.clone() });
        }
        let plain = |name: &str| {
            let part = |p: &str| !p.is_empty() && !p.contains(['/', '\0']);
            name.contains('.') && name.split('.').all(part)
        };
        let shared = self.network != NetNamespace::Own;
        let refused = |name: &&String| !plain(name) || (shared && name.starts_with("net."));
        if let Some(name) = self.sysctls.keys().find(refused) {
            return Err(Error::BadSysctl { name: name.clone() });
        }
        if let Some(bad) = self.ulimits.iter().find(|ulimit| ulimits::limit(ulimit).is_none()) {
            return Err(Error::BadUlimit { ulimit: bad.clone() });
        }
        if let Some(memory) = self.limits.memory.filter(|m| *m < MIN_MEMORY) {
            return Err(Error::MemoryTooSmall { memory, least: MIN_MEMORY });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_valid_file_names() {
        for good in ["a", "A9_.-", &"x".repeat(64)] {
            assert!(ContainerId::new(good).is_ok(), "{good}");
        }
        for bad in ["", ".", "..", "-a", "a/b", "a b", "é", "a\n", &"x".repeat(65)] {
            assert!(ContainerId::new(bad).is_err(), "{bad}");
        }
    }
}
