//! Errors of the container runtime.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

pub use weft_model::error::chain;

use super::{BadId, ContainerId, Protocol, Ulimit};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An option that this node cannot provide.
    #[error(transparent)]
    Invalid(#[from] weft_model::spec::Invalid),
    /// Docker's text.
    #[error("configured logging driver does not support reading")]
    NoLog,
    #[error("container {name} is paused")]
    Paused { name: String },
    #[error("container {name} is not paused")]
    NotPaused { name: String },
    #[error("{reason}")]
    NotUpdated { reason: String },
    #[error("{reason}")]
    NotCopied { reason: String },
    #[error("{reason}")]
    NoSuchFile { reason: String },
    #[error(transparent)]
    BadId(#[from] BadId),
    #[error("container {id} has no command")]
    NoCommand { id: ContainerId },
    #[error("working directory {cwd:?} is not absolute")]
    CwdNotAbsolute { cwd: PathBuf },
    #[error("{text:?} contains a NUL byte")]
    NulInText { text: String },
    #[error("environment entry {entry:?} is not KEY=VALUE")]
    BadEnv { entry: String },
    #[error("kernel setting {name:?} cannot be set for this container")]
    BadSysctl { name: String },
    #[error("invalid ulimit {}={}:{}", ulimit.name, ulimit.soft, ulimit.hard)]
    BadUlimit { ulimit: Ulimit },
    /// Docker's text.
    #[error(
        "invalid mount config for type \"bind\": bind source path does not exist: {}",
        path.display()
    )]
    BindSourceMissing { path: PathBuf },
    #[error("cannot use the device {path:?}")]
    Device {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// A layer was deleted from the disk.
    #[error("image {name} is damaged: {layer:?} is missing; remove the image and pull it again")]
    LayerMissing { name: String, layer: PathBuf },
    #[error("volume {name}")]
    Volume {
        name: String,
        #[source]
        source: Box<crate::volumes::Error>,
    },
    #[error("container {id}: an exec with extended privileges (--privileged) is not supported")]
    PrivilegedExec { id: ContainerId },
    /// The port is in use, or the address does not belong to this host.
    #[error("failed to bind host port {listen}/{protocol}")]
    PortInUse {
        listen: SocketAddr,
        protocol: Protocol,
        #[source]
        source: io::Error,
    },
    #[error("container {id} cannot publish ports: it has no network namespace of its own")]
    PortsNotOwn { id: ContainerId },
    #[error("unknown capability {name:?}")]
    BadCapability { name: String },
    #[error("memory limit of {memory} B is below the minimum of {least} B")]
    MemoryTooSmall { memory: u64, least: u64 },
    #[error("cannot use root file system {dir:?}")]
    Rootfs {
        dir: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("root file system {dir:?} is not a directory")]
    RootfsNotDirectory { dir: PathBuf },
    #[error("root file system {dir:?} is inside Weft's own directory {own:?}, which holds keys")]
    RootfsIsOurs { dir: PathBuf, own: PathBuf },
    #[error("container {id} already exists")]
    Exists { id: ContainerId },
    #[error("no container {id}")]
    NotFound { id: ContainerId },
    #[error("container {id} is not running")]
    NotRunning { id: ContainerId },
    #[error("container {id} has already been started")]
    AlreadyStarted { id: ContainerId },
    #[error("failed to start container {id}: {reason}")]
    NotStarted { id: ContainerId, exit_code: i32, reason: String },
    #[error("{reason}")]
    NotExecuted { id: ContainerId, exit_code: i32, reason: String },
    #[error("container {id} has no DNS sockets: it shares another network namespace")]
    NoDns { id: ContainerId },
    #[error("the shim of container {id} has exited")]
    ShimGone { id: ContainerId },
    #[error("failed to start the shim of container {id}: {reason}")]
    ShimNotStarted { id: ContainerId, reason: String },
    #[error("the shim of container {id} rejected the {request} request: {reason}")]
    ShimRefused { id: ContainerId, request: &'static str, reason: String },
    #[error("failed to remove cgroup {dir:?}")]
    CgroupBusy {
        dir: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{what} {path:?}")]
    Io {
        what: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{what}")]
    Os {
        what: &'static str,
        #[source]
        source: io::Error,
    },
}

impl Error {
    /// Returns Docker's exit code for a command that did not run: 127 not found, 126 not
    /// executable, 125 anything else.
    pub fn exit_code(&self) -> i32 {
        match self {
            Self::NotStarted { exit_code, .. } | Self::NotExecuted { exit_code, .. } => *exit_code,
            _ => super::EXIT_NOT_STARTED,
        }
    }

    pub(crate) fn io(
        what: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Io { what, path, source }
    }

    pub(crate) fn volume(name: &str) -> impl Fn(crate::volumes::Error) -> Self + '_ {
        move |source| Self::Volume { name: name.to_owned(), source: Box::new(source) }
    }

    pub(crate) fn os(what: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Os { what, source }
    }
}
