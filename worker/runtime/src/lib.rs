//! Containers, created from an image's layers or a directory and each owned by a shim that outlives the daemon.
//!
//! [`Runtime`] is the interface for the rest of the worker. [`Embedded`] implements it with Weft's
//! own shim and the library `libcontainer`, and needs nothing installed. A container is started in
//! two steps: `create` returns a network namespace to configure, `start` runs the command in it.
//!
//! Reading order:
//! 1. `id`, `config` and `check`: the description of a container. `layout` and `stored`: its files.
//! 2. `embedded` and `make`: the daemon's side of each step, with `cgroup` for the limits.
//! 3. `shim` and its `codec`, over which go `status`, `attach` and `publish`; `logs` reads its
//!    output. `hold` runs shims without a container.
//! 4. [`helper`]: the process that creates a container from the bundle of `spec`, or enters one for
//!    `exec`. The other private modules are its steps, such as `rootfs`, `mounts` and `seccomp`.
//! 5. [`volumes`], and the [`events`] that containers and volumes publish.
//!
//! **Architecture invariant:** all state of a container can be found through its two directories
//! (`layout.rs`), so `list` and `remove` can adopt or clean up after a crash between any two steps.

use std::net::{TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::broadcast;
use weft_model::secret::SecretData;

mod apparmor;
mod attach;
mod capabilities;
mod cdi;
mod cgroup;
mod check;
mod codec;
mod config;
mod confinement;
mod defaults;
mod devices;
mod embedded;
mod error;
pub mod events;
mod exec;
pub mod failpoint;
#[doc(hidden)]
pub mod fuzzing;
pub mod helper;
mod hold;
mod host_mounts;
mod id;
pub mod kept_logs;
pub mod labels;
mod layout;
mod log_driver;
mod logs;
mod make;
mod mount_points;
mod mounts;
mod namespaces;
mod pid;
mod ports;
mod proc_mounts;
mod program;
mod publish;
mod remount;
mod rootfs;
mod seccomp;
mod secrets;
mod shared_layer;
mod shim;
mod spec;
mod status;
mod stored;
mod ulimits;
mod user;
mod user_namespace;
mod verbs;
pub mod volumes;

pub use apparmor::AppArmor;
pub use attach::{
    AttachConfig, AttachInput, AttachOutput, AttachRecord, AttachSession, AttachTerminal,
};
pub use cgroup::Parents as CgroupParents;
pub use cgroup::{Applied, Controller};
pub use check::{MIN_MEMORY, without_value};
pub use config::{ContainerConfig, EtcFile, HostMount, Image, NetNamespace, PluginAccess};
pub use defaults::Defaults;
pub use embedded::{Copying, Embedded, EmbeddedConfig, Meter, Suspended};
pub use error::{Error, chain};
pub use exec::{ExecConfig, ExecIo, ExecSession, Pty, Terminal, WindowSize};
pub use helper::copy::CopyAction;
pub use hold::Holders;
pub use id::{BadId, ContainerId};
pub use layout::containers;
pub use log_driver::LogDetails;
pub use logs::{LogError, LogQuery, LogRecord, LogStream, OutputStream};
pub use pid::saved_phase;
pub use ports::HostPort;
pub use remount::remount_sockets;
pub use status::{Exit, Phase, Status};
pub use weft_model::spec::{Access, Limits, Missing, Mount, Protocol, Ulimit};

/// Exit code of a command that the runtime itself could not start (Docker's).
pub const EXIT_NOT_STARTED: i32 = 125;

/// The two sockets on 127.0.0.11 in a container's namespace. These are duplicates: the shim keeps
/// its own, so queries wait in them while no daemon runs. Both are non-blocking.
#[derive(Debug)]
pub struct DnsSockets {
    pub udp: UdpSocket,
    pub tcp: TcpListener,
    /// Port of both sockets.
    pub port: u16,
}

/// A container whose network must be configured before the start.
#[derive(Debug)]
pub struct Created {
    /// Network namespace, valid until the container is removed. For `NetNamespace::Host` that of
    /// the daemon.
    pub netns: PathBuf,
    /// Process that holds the namespace.
    pub shim_pid: i32,
    /// `None` unless the container has a network namespace of its own.
    pub dns: Option<DnsSockets>,
    /// Requested limits and features that this host cannot provide, one readable line each.
    pub missing: Vec<String>,
}

/// A container found on this host.
#[derive(Clone, Debug)]
pub struct Found {
    pub id: ContainerId,
    /// `None` if the daemon died before saving it; the container can then only be removed.
    pub config: Option<ContainerConfig>,
    pub status: Status,
    pub paused: bool,
    /// Whether the host was shut down or reset since the container was created.
    pub rebooted: bool,
    pub missing: Vec<String>,
}

impl Found {
    /// Returns the network namespace while the shim runs.
    pub fn netns(&self) -> Option<PathBuf> {
        (self.status.shim_pid > 0).then(|| embedded::netns(self.status.shim_pid))
    }
}

/// The end of a container, reported once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    pub id: ContainerId,
    /// `Exited`, or `Failed` if its shim died.
    pub phase: Phase,
}

/// A container runtime. Every call may be repeated after a crash of the caller.
#[async_trait]
pub trait Runtime: Send + Sync + 'static {
    /// Returns all containers on this host. Running ones are adopted; processes left by a dead shim
    /// are killed.
    async fn list(&self) -> Result<Vec<Found>, Error>;

    /// Returns the configurations of all containers. It waits for none that is being created, so the
    /// caller may hold the lock of a volume.
    async fn configs(&self) -> Result<Vec<ContainerConfig>, Error> {
        Ok(self.list().await?.into_iter().filter_map(|found| found.config).collect())
    }

    /// Checks whether a directory can be the image of a container.
    async fn check_image(&self, _dir: &Path) -> Result<(), Error> {
        Ok(())
    }

    /// Returns the built-in runtime, for the operations that only users call; `None` in simulations.
    fn embedded(&self) -> Option<&Embedded> {
        None
    }

    /// Creates a container without starting its command. On an error nothing is left behind.
    async fn create(&self, config: ContainerConfig) -> Result<Created, Error>;

    /// Prepares a container that has ended for another `start`, in a new network namespace. Its
    /// writable layer, log and files in /etc are kept. May be repeated if it fails.
    ///
    /// # Errors
    /// `AlreadyStarted` if it has not ended.
    async fn renew(&self, id: &ContainerId) -> Result<Created, Error>;

    /// Runs the command and returns its pid on the host.
    ///
    /// # Errors
    /// `NotStarted` with exit code 126 or 127 if the command cannot be executed or found. The
    /// container is then `Exited` with that code, and must still be removed.
    async fn start(&self, id: &ContainerId) -> Result<i32, Error>;

    /// Like `start`, with the contents of the configured secrets, in their order. A runtime whose
    /// containers have no files needs none.
    async fn start_with(&self, id: &ContainerId, _secrets: &[SecretData]) -> Result<i32, Error> {
        self.start(id).await
    }

    async fn status(&self, id: &ContainerId) -> Result<Status, Error>;

    /// Waits for the end of a container. Returns at once if it has ended.
    async fn wait(&self, id: &ContainerId) -> Result<Exit, Error>;

    /// Subscribes to the ends of containers. Those of an earlier daemon are reported only after
    /// `list`; a receiver that lags gets an error and must call `list` again.
    fn ended(&self) -> broadcast::Receiver<Ended>;

    /// Attaches to the live streams of the main process. A client attached before `start` misses no
    /// output. A slow client never blocks the container: it reads from the log, and is told how
    /// much it has lost when the log was rotated.
    ///
    /// # Errors
    /// `NotRunning` if the container has ended.
    async fn attach(&self, id: &ContainerId, config: AttachConfig) -> Result<AttachSession, Error>;

    /// Publishes exactly these host ports for the container, until it is released. The shim
    /// forwards what the kernel does not, such as connections of the host to its own loopback
    /// address. Ports that stay published are not interrupted. May be called from `create` on.
    ///
    /// # Errors
    /// `PortInUse` if a port is not available; the earlier ports then stay. `PortsNotOwn` if the
    /// container shares a network namespace.
    async fn publish(&self, id: &ContainerId, ports: &[HostPort]) -> Result<(), Error>;

    fn port_conflicts(&self) -> u64 {
        0
    }

    /// Sends the stop signal, and SIGKILL after `grace`. Returns when the container has ended, at
    /// once if it had before.
    async fn stop(&self, id: &ContainerId, grace: Duration) -> Result<Exit, Error>;

    /// Sends a signal to the first process. The kernel ignores signals without a handler for the
    /// first process of a pid namespace.
    async fn kill(&self, id: &ContainerId, signal: i32) -> Result<(), Error>;

    /// Replaces the text of a file in /etc, also while the container runs.
    async fn write_etc(&self, id: &ContainerId, file: EtcFile, text: &str) -> Result<(), Error>;

    /// Releases the kernel resources of a container: its shim and with it the network namespace. A
    /// running container is stopped first. Its status and output are kept until it is removed.
    async fn release(&self, id: &ContainerId) -> Result<(), Error>;

    /// Stops the container if it runs, and removes everything of it. Succeeds if there is none.
    async fn remove(&self, id: &ContainerId) -> Result<(), Error>;

    async fn logs(&self, id: &ContainerId, query: LogQuery) -> Result<LogStream, Error>;

    /// Runs a command in a running container. Its processes are killed when the session ends.
    ///
    /// # Errors
    /// `NotExecuted` with exit code 126 or 127.
    async fn exec(&self, id: &ContainerId, config: ExecConfig) -> Result<ExecSession, Error>;

    async fn dns_sockets(&self, id: &ContainerId) -> Result<DnsSockets, Error>;

    /// Returns the sockets of a protocol in the network namespace of a container's process, as the
    /// lines of `/proc/net/tcp` for both families; `None` if the process has ended.
    async fn socket_table(&self, pid: i32, protocol: weft_model::spec::Protocol) -> Option<String>;
}
