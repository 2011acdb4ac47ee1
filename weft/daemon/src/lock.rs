//! Ensures that only one daemon uses a network namespace or a state directory. Two daemons would
//! remove each other's links or overwrite each other's state.

use std::{
    fs::{File, Metadata, OpenOptions},
    io,
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    },
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;
use nix::{
    errno::Errno,
    fcntl::{Flock, FlockArg},
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::socket::{AddressFamily, SockFlag, SockType, UnixAddr, bind, socket},
};

use tokio::time::Instant;
use weft_worker::network::resolver::process::{DAEMON_LOCK, SUPERVISOR_LOCK};

pub(crate) const FILE: &str = "lock";

/// Holds both locks while the daemon runs.
#[derive(Debug)]
pub struct DaemonLock {
    _namespace: [OwnedFd; 2],
    directory: Flock<File>,
    path: PathBuf,
}

impl DaemonLock {
    /// Returns when another state directory has been mounted over the locked one. All that the daemon
    /// has read is then of the wrong directory.
    pub async fn replaced(&self) {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let own = self.directory.metadata();
        let path = self.path.clone();
        let watch = move || sender.send(own.and_then(|own| wait_for_mount(&path, &own)));
        // The runtime would wait for one of its own threads at its end.
        let result = match std::thread::Builder::new().name("mounts".to_owned()).spawn(watch) {
            Ok(_) => receiver.await.map_err(io::Error::other).flatten(),
            Err(error) => Err(error),
        };
        if let Err(error) = result {
            tracing::warn!(%error, "cannot watch the mounts of the state directory");
            std::future::pending().await
        }
    }
}

/// Blocks until a mount or unmount has put another file at `path`.
fn wait_for_mount(path: &Path, own: &Metadata) -> io::Result<()> {
    let mounts = File::open("/proc/self/mountinfo")?;
    loop {
        if path.metadata().is_ok_and(|file| (file.dev(), file.ino()) != (own.dev(), own.ino())) {
            return Ok(());
        }
        match poll(&mut [PollFd::new(mounts.as_fd(), PollFlags::POLLPRI)], PollTimeout::NONE) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
}

/// How long to wait for a killed daemon: the kernel releases its locks only after its last thread
/// has exited.
const TIMEOUT: Duration = Duration::from_millis(1500);
const PAUSE: Duration = Duration::from_millis(25);

/// Acquires both locks.
///
/// # Errors
/// If another daemon holds one of them.
pub async fn take(state_dir: &Path) -> anyhow::Result<DaemonLock> {
    let until = Instant::now() + TIMEOUT;
    loop {
        match try_take(state_dir) {
            Ok(only) => return Ok(only),
            Err(error) if Instant::now() >= until => return Err(error),
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
}

fn try_take(state_dir: &Path) -> anyhow::Result<DaemonLock> {
    let path = state_dir.join(FILE);
    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&path)
        .with_context(|| format!("cannot open {}", path.display()))?;
    let directory = Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(_, errno)| {
        let directory = state_dir.display();
        match errno {
            Errno::EWOULDBLOCK => anyhow::anyhow!(
                "another daemon uses the state directory {directory}; use another --state-dir"
            ),
            other => anyhow::anyhow!("cannot lock {}: {other}", path.display()),
        }
    })?;
    let namespace = [lock_namespace(SUPERVISOR_LOCK)?, lock_namespace(DAEMON_LOCK)?];
    Ok(DaemonLock { _namespace: namespace, directory, path })
}

/// Binds an abstract socket, which is scoped to the network namespace and released with the process.
fn lock_namespace(name: &str) -> anyhow::Result<OwnedFd> {
    let namespace = socket(AddressFamily::Unix, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
    let name = UnixAddr::new_abstract(name.as_bytes())?;
    bind(std::os::fd::AsRawFd::as_raw_fd(&namespace), &name).map_err(|errno| match errno {
        Errno::EADDRINUSE => anyhow::anyhow!(
            "another weft daemon runs in this network namespace; stop it, or start this one in a \
             namespace of its own"
        ),
        other => anyhow::anyhow!("cannot lock the network namespace: {other}"),
    })?;
    Ok(namespace)
}
