//! Processes that outlive the daemon, and are known by a connection to their socket.

use std::{ffi::OsString, io, path::Path, process::Stdio, time::Duration};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    net::UnixStream,
    process::{Child, Command},
    time::{Instant, sleep, timeout},
};
use weft_worker_runtime::CgroupParents;

/// How long the process may take to open its socket.
const START_WITHIN: Duration = Duration::from_secs(5);
/// How long it may take to exit after a signal.
pub(super) const END_WITHIN: Duration = Duration::from_secs(2);
/// Interval of checks for conditions without an event.
const POLL: Duration = Duration::from_millis(5);

pub(super) fn spawn(
    program: &Path,
    words: impl IntoIterator<Item = OsString>,
    cgroups: &CgroupParents,
) -> io::Result<Child> {
    let child = Command::new(program)
        .args(words)
        .current_dir("/")
        .env_clear()
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        // A signal from the daemon's terminal must not reach it.
        .process_group(0)
        .spawn()?;
    if let Some(pid) = child.id().and_then(|pid| i32::try_from(pid).ok()) {
        cgroups.hold(pid);
    }
    Ok(child)
}

/// Connects to a new process, or kills it: it would prevent the next one from starting.
pub(super) async fn wait_for_socket(child: &mut Child, socket: &Path) -> Option<UnixStream> {
    let until = Instant::now() + START_WITHIN;
    while Instant::now() < until && matches!(child.try_wait(), Ok(None)) {
        // The previous process may accept connections for a moment.
        match UnixStream::connect(socket).await {
            Ok(connection) if is_of(&connection, child) => return Some(connection),
            Ok(_) | Err(_) => sleep(POLL).await,
        }
    }
    let _ = child.start_kill();
    None
}

/// Whether the connection is open. The process sends nothing without a request.
pub(super) fn is_open(connection: &UnixStream) -> bool {
    matches!(connection.try_read(&mut [0]), Err(error) if error.kind() == io::ErrorKind::WouldBlock)
}

pub(super) async fn hung_up(connection: &UnixStream) {
    while is_open(connection) {
        if connection.readable().await.is_err() {
            return;
        }
    }
}

/// Returns the process at the other end of the socket.
pub(super) fn pid(connection: &UnixStream) -> Option<Pid> {
    connection.peer_cred().ok()?.pid().map(Pid::from_raw)
}

fn is_of(connection: &UnixStream, child: &Child) -> bool {
    pid(connection).and_then(|pid| u32::try_from(pid.as_raw()).ok()) == child.id()
}

pub(super) async fn end(connection: &UnixStream) {
    signal(connection, Signal::SIGTERM).await;
    if is_open(connection) {
        signal(connection, Signal::SIGKILL).await;
    }
}

/// Sends a signal and waits for the process to exit.
pub(super) async fn signal(connection: &UnixStream, signal: Signal) {
    if let Some(pid) = pid(connection) {
        // Fails if the process has exited.
        let _ = kill(pid, signal);
    }
    // After a timeout, the caller sends another signal or gives up.
    let _ = timeout(END_WITHIN, hung_up(connection)).await;
}
