//! Configuration of a container. It is saved in the container's state directory, so that `list`
//! returns it after a restart.

use std::fmt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use weft_image::config::{DEFAULT_PATH, merge_env};
use weft_model::spec::ContainerSpec;

use super::{Error, cdi, cgroup, seccomp, ulimits};

/// Maximum length of an ID, which is used as a file name, a cgroup name and an argument.
const MAX_ID: usize = 64;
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

/// A container's spec, and what the node has decided for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerConfig {
    pub id: ContainerId,
    pub name: String,
    pub image: Image,
    /// Merged with the image. All volumes have a name; those that do not exist are created.
    pub spec: ContainerSpec,
    /// Keep the environment in the run directory only. After a reboot it is lost, and the container
    /// cannot be renewed.
    #[serde(default)]
    pub env_in_run_dir: bool,
    /// Never sync the writable layer, because the container does not run again after a reboot.
    /// Otherwise its end waits for a sync of the whole file system.
    #[serde(default)]
    pub volatile: bool,
    /// Contents of the files that Weft writes in /etc.
    pub resolv_conf: String,
    pub hosts: String,
    pub network: NetNamespace,
    /// Close the input when the first client that writes to it detaches. Ignored with a terminal.
    #[serde(default)]
    pub stdin_once: bool,
    /// Additions for the spec's CDI devices. The runtime looks them up for each run.
    #[serde(default)]
    pub cdi: cdi::Edits,
    /// `Some` for the container of a managed plugin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plugin: Option<super::PluginAccess>,
    /// AppArmor profile, which the runtime chooses for each run; empty: none.
    #[serde(default)]
    pub apparmor: String,
}

impl ContainerConfig {
    /// Returns the configuration for a command, with Docker's defaults.
    pub fn new(id: ContainerId, image: Image, args: Vec<String>) -> Self {
        Self::of_spec(id, &ContainerSpec { args, ..ContainerSpec::new("", &[]) }, image)
    }

    /// Returns the configuration for a merged spec, without networks and files in /etc.
    pub fn of_spec(id: ContainerId, spec: &ContainerSpec, image: Image) -> Self {
        Self {
            name: id.to_string(),
            id,
            image,
            spec: spec.clone(),
            env_in_run_dir: false,
            volatile: false,
            resolv_conf: String::new(),
            hosts: String::new(),
            network: NetNamespace::Own,
            stdin_once: spec.open_stdin,
            cdi: cdi::Edits::default(),
            plugin: None,
            apparmor: String::new(),
        }
    }

    pub(super) fn cwd(&self) -> &Path {
        Path::new(if self.spec.workdir.is_empty() { "/" } else { &self.spec.workdir })
    }

    /// Returns the additional groups of the container's processes.
    pub(super) fn groups(&self) -> Vec<String> {
        [&self.spec.groups[..], &self.cdi.groups].concat()
    }

    /// Returns the name that the container's kernel reports.
    pub fn effective_hostname(&self) -> &str {
        if self.spec.hostname.is_empty() {
            let end = self.id.as_str().len().min(12);
            &self.id.as_str()[..end]
        } else {
            &self.spec.hostname
        }
    }

    /// Returns the environment in the given order, defaults first, each name once.
    pub fn effective_env(&self) -> Vec<String> {
        let hostname = format!("HOSTNAME={}", self.effective_hostname());
        let defaults = [DEFAULT_PATH, &hostname, "TERM=xterm", "HOME=/root"];
        let kept = |entry: &&str| self.spec.tty || !entry.starts_with("TERM=");
        let defaults: Vec<_> = defaults.into_iter().filter(kept).collect();
        merge_env(&merge_env(&defaults, &self.spec.env), &self.cdi.env)
    }

    /// Checks everything that does not depend on files of the host.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let command = self.spec.command();
        if command.first().is_none_or(String::is_empty) {
            return Err(Error::NoCommand { id: self.id.clone() });
        }
        if !self.cwd().is_absolute() {
            return Err(Error::CwdNotAbsolute { cwd: self.cwd().to_owned() });
        }
        let words =
            command.iter().chain(&self.spec.env).chain([&self.spec.hostname, &self.spec.user]);
        if let Some(word) = words.into_iter().find(|w| w.contains('\0')) {
            return Err(Error::NulInText { text: without_value(word).escape_debug().to_string() });
        }
        if let Some(entry) = self.spec.env.iter().find(|e| e.find('=').is_none_or(|at| at == 0)) {
            return Err(Error::BadEnv { entry: without_value(entry).to_owned() });
        }
        let plain = |name: &str| {
            let part = |p: &str| !p.is_empty() && !p.contains(['/', '\0']);
            name.contains('.') && name.split('.').all(part)
        };
        let shared = self.network != NetNamespace::Own;
        let refused = |name: &&String| !plain(name) || (shared && name.starts_with("net."));
        if let Some(name) = self.spec.sysctls.keys().find(refused) {
            return Err(Error::BadSysctl { name: name.clone() });
        }
        if let Some(bad) = self.spec.ulimits.iter().find(|ulimit| ulimits::limit(ulimit).is_none())
        {
            return Err(Error::BadUlimit { ulimit: bad.clone() });
        }
        let memory = self.spec.limits.memory;
        if (1..MIN_MEMORY).contains(&memory) {
            return Err(Error::MemoryTooSmall { memory, least: MIN_MEMORY });
        }
        check_on_node(&self.spec)
    }
}

/// Checks the options that the model cannot check.
pub(super) fn check_on_node(spec: &ContainerSpec) -> Result<(), Error> {
    seccomp::check(&spec.seccomp_profile)?;
    Ok(cgroup::check_cpus(&spec.cgroup.cpuset_cpus)?)
}

/// Cuts `KEY=VALUE` after the `=`, for errors: the value may be a password.
pub(crate) fn without_value(entry: &str) -> &str {
    entry.split_inclusive('=').next().unwrap_or_default()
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
