//! The userspace WireGuard process, for kernels without WireGuard.
//!
//! It outlives the daemon, which finds it through its socket. The reconciler manages it: it starts
//! the process before configuring it, and stops it when nothing needs it. A process of another
//! version keeps running as long as the protocols are compatible, so that an update of the daemon
//! interrupts no connection. It is replaced when it next exits, or when closed nodes need paths
//! that its release lacks.

use std::{
    ffi::OsString,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use nix::{sys::signal::Signal, unistd::Pid};
use tokio::{
    net::UnixStream,
    process::Child,
    time::{Instant, timeout},
};
use weft_model::{assignments::RELAYS, schema::level_of};
use weft_overlay::wireguard::{Client, ClientError, SOCKET};
use weft_worker_runtime::CgroupParents;

use super::streams::engine_status;
use crate::network::helper::{
    END_WITHIN, end, hung_up, is_open, pid, signal, spawn, wait_for_socket,
};

/// How long it may take to respond. This normally takes milliseconds, but may take seconds on an
/// overloaded host.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// Minimum lifetime after which the process is restarted without delay.
const LIVED_WELL: Duration = Duration::from_secs(10);
/// Minimum and maximum delay before another restart.
const BACK_OFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));

/// Reason why the process is not running.
#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    #[error("failed to start the userspace WireGuard process")]
    Start(#[source] io::Error),
    /// It exited, or did not open its socket.
    #[error("the userspace WireGuard process did not become ready")]
    Silent,
    /// It keeps crashing, and is restarted after a delay.
    #[error("the userspace WireGuard process keeps crashing")]
    Waiting,
}

#[derive(Clone, Debug)]
pub struct Program {
    pub path: PathBuf,
    /// Arguments before the run directory.
    pub words: Vec<OsString>,
}

impl Default for Program {
    /// Uses this process's own program.
    fn default() -> Self {
        Self { path: "/proc/self/exe".into(), words: vec!["wire".into(), "--run-dir".into()] }
    }
}

/// Handle of the process, which may not be running. Dropping it does not stop the process.
#[derive(Debug)]
pub struct Process {
    program: Program,
    run_dir: PathBuf,
    cgroups: CgroupParents,
    /// A connection that closes when the process exits.
    connection: Option<UnixStream>,
    /// The process, if this daemon started it and must reap it.
    child: Option<Child>,
    started: Option<Instant>,
    wait: Duration,
    /// Whether there may be a process or cgroup to remove.
    used: bool,
    /// Whether it is known that the process, or any that follows, supports paths.
    has_paths: bool,
}

impl Process {
    pub fn new(program: Program, run_dir: &Path) -> Self {
        Self {
            program,
            run_dir: run_dir.to_owned(),
            cgroups: CgroupParents::detect(run_dir),
            connection: None,
            child: None,
            started: None,
            wait: Duration::ZERO,
            used: true,
            has_paths: false,
        }
    }

    /// Starts the process unless it is running.
    pub async fn ensure(&mut self) -> Result<(), ProcessError> {
        if self.is_alive() || self.adopt().await {
            return Ok(());
        }
        if self.started.is_some_and(|started| started.elapsed() < self.wait) {
            return Err(ProcessError::Waiting);
        }
        self.start().await
    }

    /// Waits until the process exits. Never returns if it is not running.
    pub async fn ended(&mut self) {
        match &self.connection {
            Some(connection) => hung_up(connection).await,
            None => std::future::pending().await,
        }
        tracing::warn!("the userspace WireGuard process has exited");
        self.forget();
    }

    /// Stops a process of a release without paths. Its successor repeats the handshakes at once.
    pub async fn end_if_without_paths(&mut self) {
        if self.has_paths {
            return;
        }
        let Some(connection) = self.connect().await else { return };
        let status = timeout(ANSWER_WITHIN, engine_status(&self.run_dir)).await;
        let Ok(Some(status)) = status else { return };
        if level_of(&status.version) < RELAYS {
            tracing::info!(version = status.version, "replacing the userspace WireGuard process");
            end(&connection).await;
            self.forget();
        }
        self.has_paths = true;
    }

    /// Kills the process if it hangs: it would block all callers, and may forward nothing.
    pub async fn end_if_hung(&mut self) {
        let Some(connection) = &self.connection else { return };
        if timeout(ANSWER_WITHIN, self.ask()).await.is_err() {
            tracing::error!("the userspace WireGuard process does not respond, restarting it");
            signal(connection, Signal::SIGKILL).await;
        }
    }

    /// Stops the process if it is running, and removes its cgroup.
    pub async fn stop(&mut self) {
        if !self.used {
            return;
        }
        if self.connection.is_none() {
            self.connection = self.connect().await;
        }
        let mut ended = None;
        if let Some(connection) = self.connection.take() {
            ended = pid(&connection).map(Pid::as_raw);
            end(&connection).await;
            tracing::info!("stopped the userspace WireGuard process, which is no longer needed");
        }
        if let Some(mut child) = self.child.take() {
            // The process has already exited, so this does not wait.
            let _ = timeout(END_WITHIN, child.wait()).await;
        }
        let cgroups = self.cgroups.clone();
        // Fails only after a panic, which leaves an empty cgroup.
        let _ = tokio::task::spawn_blocking(move || cgroups.remove_unused(ended)).await;
        (self.started, self.wait, self.used) = (None, Duration::ZERO, false);
    }

    fn is_alive(&mut self) -> bool {
        let alive = self.connection.as_ref().is_some_and(is_open);
        if !alive && self.connection.is_some() {
            self.forget();
        }
        alive
    }

    /// Adopts the process of an earlier daemon, or stops it if the protocols are incompatible.
    async fn adopt(&mut self) -> bool {
        let Some(connection) = self.connect().await else { return false };
        match self.ask().await {
            // A slow process is kept.
            Answer::Understood | Answer::None => {}
            // A process that is being killed accepts connections for a moment.
            Answer::Ended => return false,
            Answer::Refused(why) => {
                tracing::warn!(why, "replacing the incompatible userspace WireGuard process");
                end(&connection).await;
                return false;
            }
        }
        tracing::info!(
            pid = pid(&connection).map(Pid::as_raw),
            "adopted the userspace WireGuard process"
        );
        (self.connection, self.used) = (Some(connection), true);
        true
    }

    async fn connect(&self) -> Option<UnixStream> {
        UnixStream::connect(self.run_dir.join(SOCKET)).await.ok()
    }

    /// Checks whether the protocols are compatible.
    async fn ask(&self) -> Answer {
        let run_dir = self.run_dir.clone();
        let asked = tokio::task::spawn_blocking(move || Client::connect(&run_dir)?.get()).await;
        match asked {
            Ok(Ok(_)) => Answer::Understood,
            Ok(Err(ClientError::Refused(why))) => Answer::Refused(why),
            Ok(Err(error @ ClientError::Confused)) => Answer::Refused(error.to_string()),
            Ok(Err(ClientError::Unreachable(error))) if is_over(&error) => Answer::Ended,
            Ok(Err(ClientError::Unreachable(_))) | Err(_) => Answer::None,
        }
    }

    async fn start(&mut self) -> Result<(), ProcessError> {
        (self.started, self.used) = (Some(Instant::now()), true);
        self.wait = (self.wait * 2).clamp(BACK_OFF.0, BACK_OFF.1);
        let words = self.program.words.iter().cloned().chain([self.run_dir.clone().into()]);
        let child = spawn(&self.program.path, words, &self.cgroups).map_err(ProcessError::Start)?;
        let child = self.child.insert(child);
        let connection = wait_for_socket(child, &self.run_dir.join(SOCKET)).await;
        self.connection = Some(connection.ok_or(ProcessError::Silent)?);
        tracing::info!(pid = child.id(), "started the userspace WireGuard process");
        Ok(())
    }

    fn forget(&mut self) {
        // A dropped child is reaped in the background.
        (self.connection, self.child) = (None, None);
        if self.started.is_none_or(|started| started.elapsed() >= LIVED_WELL) {
            self.wait = Duration::ZERO;
        }
    }
}

enum Answer {
    Understood,
    Refused(String),
    /// The process has closed the connection, or is not running.
    Ended,
    /// No response within the client's timeout.
    None,
}

/// Whether an error is more than a timeout (`SO_RCVTIMEO`, socket(7)).
fn is_over(error: &io::Error) -> bool {
    !matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
}
