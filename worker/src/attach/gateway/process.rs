//! Starts, adopts and replaces the process `weft gateway`, which outlives the daemon.

use std::{
    fs, io,
    os::{
        fd::OwnedFd,
        unix::{
            fs::PermissionsExt as _,
            net::{UnixListener, UnixStream},
        },
    },
    path::{Path, PathBuf},
    process::Stdio,
};

use nix::{
    sys::{
        signal::{Signal, kill},
        socket::{getsockopt, sockopt},
    },
    unistd::Pid,
};
use tokio::process::Command;
use weft_overlay::wireguard::gateway::{Config, SOCKET, Statuses, VERB, configure};
use weft_worker_runtime::CgroupParents;

/// Handle of the process, which may not be running. Dropping it does not stop the process.
#[derive(Clone)]
pub struct GatewayProcess {
    socket: PathBuf,
    cgroups: CgroupParents,
}

impl GatewayProcess {
    pub fn new(run_dir: &Path) -> Self {
        Self { socket: run_dir.join(SOCKET), cgroups: CgroupParents::detect(run_dir) }
    }

    /// Runs the process with a configuration, or stops it.
    pub async fn configure(&self, config: Option<Config>) -> io::Result<Statuses> {
        if config.is_none() && !self.socket.exists() {
            return Ok(Statuses::new());
        }
        let process = self.clone();
        tokio::task::spawn_blocking(move || process.apply(config.as_ref())).await?
    }

    fn apply(&self, config: Option<&Config>) -> io::Result<Statuses> {
        let running = match UnixStream::connect(&self.socket) {
            Ok(stream) => Some(stream),
            Err(error) if is_absent(&error) => None,
            Err(error) => return Err(error),
        };
        let pid = running.as_ref().and_then(peer);
        match running.map(|stream| configure(&stream, config)) {
            Some(Ok(statuses)) if config.is_some() => return Ok(statuses),
            // It hangs or is of another release, and must not go on with what it was told last.
            Some(Err(error)) => {
                tracing::warn!(%error, "ending the gateway's process, which does not respond");
                // Fails if the process has exited.
                let _ = pid.map(|pid| kill(pid, Signal::SIGKILL));
            }
            Some(Ok(_)) | None => {}
        }
        // Fails if no process has run.
        let _ = fs::remove_file(&self.socket);
        if config.is_none() {
            self.cgroups.remove_unused(pid.map(Pid::as_raw));
            return Ok(Statuses::new());
        }
        self.start()?;
        configure(&UnixStream::connect(&self.socket)?, config)
    }

    fn start(&self) -> io::Result<()> {
        let listener = UnixListener::bind(&self.socket)?;
        fs::set_permissions(&self.socket, fs::Permissions::from_mode(0o600))?;
        let mut child = Command::new("/proc/self/exe")
            .arg0("weft")
            .arg(VERB)
            .current_dir("/")
            .env_clear()
            .stdin(OwnedFd::from(listener))
            .stdout(Stdio::null())
            // A signal from the daemon's terminal must not reach it.
            .process_group(0)
            .spawn()?;
        if let Some(pid) = child.id() {
            self.cgroups.hold(pid.cast_signed());
        }
        tracing::info!(pid = child.id(), "started the gateway for devices");
        tokio::spawn(async move { child.wait().await });
        Ok(())
    }
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused)
}

/// Returns the process that listens. Until a new one has started, the kernel names the daemon.
fn peer(stream: &UnixStream) -> Option<Pid> {
    let pid = Pid::from_raw(getsockopt(stream, sockopt::PeerCredentials).ok()?.pid());
    (pid.as_raw() > 0 && pid != Pid::this()).then_some(pid)
}
