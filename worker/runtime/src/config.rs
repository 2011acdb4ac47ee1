//! Configuration of a container. It is saved in the container's state directory, so that `list`
//! returns it after a restart.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use weft_image::config::{DEFAULT_PATH, merge_env};
use weft_model::spec::ContainerSpec;

use super::{ContainerId, cdi};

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
    pub fn name(self) -> &'static str {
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
    /// The container whose writable layer this one continues, even after the removal of that container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherits: Option<ContainerId>,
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
    pub plugin: Option<PluginAccess>,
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
            inherits: None,
            resolv_conf: String::new(),
            hosts: String::new(),
            network: NetNamespace::Own,
            stdin_once: spec.open_stdin,
            cdi: cdi::Edits::default(),
            plugin: None,
            apparmor: String::new(),
        }
    }

    /// Returns the first container that had this one's writable layer.
    pub fn layer_id(&self) -> &ContainerId {
        self.inherits.as_ref().unwrap_or(&self.id)
    }

    pub(super) fn allows_all_devices(&self) -> bool {
        self.spec.privileged || self.plugin.as_ref().is_some_and(|access| access.all_devices)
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
            let id = self.layer_id().as_str();
            &id[..id.len().min(12)]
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
}

/// Access to the host that only the containers of managed plugins get.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PluginAccess {
    /// Allows all devices, without creating their files.
    pub all_devices: bool,
    /// The outermost first.
    pub mounts: Vec<HostMount>,
}

/// A path of the host that receives the host's later mounts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostMount {
    pub source: PathBuf,
    pub target: PathBuf,
    /// Whether the host also receives the container's mounts.
    pub shared: bool,
}
