//! The daemon's side of commands in a running container. The helper (`helper/exec.rs`) enters the
//! container and stays as the command's parent; both end with the session.
//!
//! The two sides exchange frames (`codec.rs`) on a socket pair, which is the helper's descriptor 0.
//! The daemon sends the request as JSON, with a pidfd of the container's first process and, without
//! a terminal, three pipes. The helper answers `ok` (with a terminal: and its master side) or
//! `error`, CODE, REASON. Then the daemon may send `kill`, SIGNAL, and the helper sends `exit`,
//! CODE.

use std::ffi::OsString;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use nix::unistd::pipe2;
use serde::{Deserialize, Serialize};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::net::UnixStream;
use tokio::net::unix::pipe;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use weft_image::config::merge_env;

use crate::codec::{Connection, Fields};
use crate::{
    ContainerId, EXIT_NOT_STARTED, Error, Ulimit, confinement::Confinement,
    stored::StoredContainer, verbs,
};

const SIGNAL_QUEUE: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Terminal {
    No,
    Yes(WindowSize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WindowSize {
    pub rows: u16,
    pub columns: u16,
}

#[derive(Clone, Debug)]
pub struct ExecConfig {
    pub args: Vec<String>,
    /// `KEY=VALUE`, added to the container's own.
    pub env: Vec<String>,
    /// `None`: the container's working directory.
    pub cwd: Option<PathBuf>,
    pub terminal: Terminal,
    /// Whether the command gets input. Otherwise it reads /dev/null, unless it has a terminal.
    pub stdin: bool,
    /// `USER[:GROUP]`; empty: the container's user.
    pub user: String,
    /// Not supported, and rejected.
    pub privileged: bool,
    /// Kill everything that the command has started if the session ends before the command.
    pub supervised: bool,
}

#[derive(Debug)]
pub enum ExecIo {
    /// Dropping `stdin` closes the command's input.
    Pipes {
        stdin: pipe::Sender,
        stdout: pipe::Receiver,
        stderr: pipe::Receiver,
    },
    Terminal(Pty),
}

/// A running command. Dropping it kills the command.
#[derive(Debug)]
pub struct ExecSession {
    pub io: ExecIo,
    signals: mpsc::Sender<i32>,
    task: JoinHandle<Result<i32, Error>>,
}

impl ExecSession {
    /// Sends a signal to the command. Does nothing if it has exited.
    pub async fn kill(&self, signal: i32) {
        let _ = self.signals.send(signal).await;
    }

    /// Returns the exit code, or 128 + signal for a command killed by a signal. Cancel-safe.
    pub async fn wait(&mut self) -> Result<i32, Error> {
        let joined = (&mut self.task).await;
        joined
            .map_err(|e| Error::Os { what: "exec session failed", source: io::Error::other(e) })?
    }
}

impl Drop for ExecSession {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Request to the helper, sent with the pidfd and the pipes.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ExecRequest {
    pub args: Vec<String>,
    pub env: Vec<String>,
    pub cwd: PathBuf,
    pub terminal: Terminal,
    pub stdin: bool,
    pub oom_score_adj: i32,
    pub confinement: Confinement,
    pub supervised: bool,
    pub user: String,
    pub groups: Vec<String>,
    /// HOME is already set in `env`.
    pub home: bool,
    pub ulimits: Vec<Ulimit>,
    pub cgroups: Vec<PathBuf>,
    pub first_pid: i32,
}

/// Starts a command in the container whose first process is `pid`.
pub(super) async fn start(
    kept: &StoredContainer,
    pid: i32,
    config: ExecConfig,
    program: &Path,
    program_args: &[OsString],
) -> Result<ExecSession, Error> {
    let id = &kept.config.id;
    let request = request(kept, pid, config)?;
    let pidfd = pidfd_open(pid).map_err(|_| Error::NotRunning { id: id.clone() })?;
    let (ours, theirs) = UnixStream::pair().map_err(Error::os("socket pair"))?;
    let theirs = theirs.into_std().map_err(Error::os("socket pair"))?;
    theirs.set_nonblocking(false).map_err(Error::os("socket pair"))?;
    let child = tokio::process::Command::new(program)
        .arg0("weft")
        .args(program_args)
        .arg(verbs::EXEC)
        .stdin(Stdio::from(OwnedFd::from(theirs)))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .env_clear()
        .spawn()
        .map_err(Error::os("failed to run the exec helper"))?;
    let mut connection = Connection::new(ours);
    let failed =
        |reason: String| Error::NotExecuted { id: id.clone(), exit_code: EXIT_NOT_STARTED, reason };
    let text = serde_json::to_vec(&request)
        .map_err(|e| failed(format!("failed to encode the request: {e}")))?;
    let pipes = match request.terminal {
        Terminal::No => Some(Pipes::new().map_err(Error::os("pipe"))?),
        Terminal::Yes(_) => None,
    };
    let mut fds: Vec<BorrowedFd<'_>> = vec![pidfd.as_fd()];
    fds.extend(pipes.iter().flat_map(Pipes::theirs));
    // JSON has no NUL, so it is one field.
    let sent = connection.send(&[b"exec", &text], &fds).await;
    sent.map_err(|e| failed(format!("the exec helper died: {e}")))?;
    let (answer, passed) =
        connection.receive().await.map_err(|e| failed(format!("the exec helper died: {e}")))?;
    refusal(id, &answer)?;
    let io = match pipes {
        Some(pipes) => pipes.into_io().map_err(Error::os("pipe"))?,
        None => {
            let master = passed
                .into_iter()
                .next()
                .ok_or_else(|| failed("the exec helper sent no terminal".into()))?;
            ExecIo::Terminal(Pty::new(master).map_err(Error::os("terminal"))?)
        }
    };
    let (signals, queue) = mpsc::channel(SIGNAL_QUEUE);
    let task = tokio::spawn(session(id.clone(), connection, queue, child));
    Ok(ExecSession { io, signals, task })
}

fn request(
    kept: &StoredContainer,
    first_pid: i32,
    config: ExecConfig,
) -> Result<ExecRequest, Error> {
    let own = &kept.config;
    if config.args.first().is_none_or(String::is_empty) {
        return Err(Error::NoCommand { id: own.id.clone() });
    }
    if config.privileged {
        return Err(Error::PrivilegedExec { id: own.id.clone() });
    }
    let mut base = own.effective_env();
    if matches!(config.terminal, Terminal::Yes(_)) {
        base = merge_env(&["TERM=xterm"], &base);
    }
    let has_home = |env: &[String]| env.iter().any(|entry| entry.starts_with("HOME="));
    Ok(ExecRequest {
        home: has_home(&own.spec.env) || has_home(&config.env),
        env: merge_env(&base, &config.env),
        args: config.args,
        cwd: config.cwd.unwrap_or_else(|| own.cwd().to_owned()),
        terminal: config.terminal,
        stdin: config.stdin,
        oom_score_adj: own.spec.oom_score_adj,
        confinement: Confinement::of(own, kept.applied.guard())?,
        supervised: config.supervised,
        user: if config.user.is_empty() { own.spec.user.clone() } else { config.user },
        groups: own.groups(),
        ulimits: own.spec.ulimits.clone(),
        cgroups: kept.applied.dirs.clone(),
        first_pid,
    })
}

fn refusal(id: &ContainerId, answer: &Fields) -> Result<(), Error> {
    if answer.first().is_some_and(|f| f == b"ok") {
        return Ok(());
    }
    let text = |at: usize| answer.get(at).map(|f| String::from_utf8_lossy(f).into_owned());
    Err(Error::NotExecuted {
        id: id.clone(),
        exit_code: text(1).and_then(|c| c.parse().ok()).unwrap_or(EXIT_NOT_STARTED),
        reason: text(2).unwrap_or_else(|| "the exec helper sent no reason".into()),
    })
}

/// Forwards signals to the helper until it sends the exit code. When this task ends, the socket
/// closes, which ends the command.
async fn session(
    id: ContainerId,
    mut connection: Connection,
    mut signals: mpsc::Receiver<i32>,
    mut child: tokio::process::Child,
) -> Result<i32, Error> {
    loop {
        let signal = tokio::select! {
            frame = connection.receive() => {
                let died = |reason: String| Error::NotExecuted { id: id.clone(), exit_code: EXIT_NOT_STARTED, reason };
                let (frame, _) = frame.map_err(|e| died(format!("the exec helper died: {e}")))?;
                let code = frame.get(1).and_then(|f| std::str::from_utf8(f).ok()?.parse().ok());
                // The helper exits now; its own exit code does not matter.
                let _ = child.wait().await;
                return code.ok_or_else(|| died("the exec helper sent no exit code".into()));
            }
            Some(signal) = signals.recv() => signal,
        };
        // If the helper has exited, the next receive reports it.
        let _ = connection.send(&[b"kill", signal.to_string().as_bytes()], &[]).await;
    }
}

/// Both ends of a command's three pipes.
struct Pipes {
    stdin: (OwnedFd, OwnedFd),
    stdout: (OwnedFd, OwnedFd),
    stderr: (OwnedFd, OwnedFd),
}

impl Pipes {
    fn new() -> io::Result<Self> {
        let pipe = || pipe2(nix::fcntl::OFlag::O_CLOEXEC).map_err(io::Error::from);
        Ok(Self { stdin: pipe()?, stdout: pipe()?, stderr: pipe()? })
    }

    fn theirs(&self) -> [BorrowedFd<'_>; 3] {
        [self.stdin.0.as_fd(), self.stdout.1.as_fd(), self.stderr.1.as_fd()]
    }

    fn into_io(self) -> io::Result<ExecIo> {
        Ok(ExecIo::Pipes {
            stdin: pipe::Sender::from_owned_fd(self.stdin.1)?,
            stdout: pipe::Receiver::from_owned_fd(self.stdout.0)?,
            stderr: pipe::Receiver::from_owned_fd(self.stderr.0)?,
        })
    }
}

/// Master side of a terminal in the container. Clones share it.
#[derive(Clone, Debug)]
pub struct Pty {
    master: Arc<AsyncFd<OwnedFd>>,
}

impl Pty {
    fn new(master: OwnedFd) -> io::Result<Self> {
        let flags = nix::fcntl::OFlag::O_NONBLOCK;
        nix::fcntl::fcntl(&master, nix::fcntl::FcntlArg::F_SETFL(flags))?;
        // SAFETY: an OwnedFd keeps its descriptor, the same one, open until it is dropped.
        let master = unsafe { AsyncFd::register(master) }.map_err(io::Error::from)?;
        Ok(Self { master: Arc::new(master) })
    }

    /// Reads output of the command; returns 0 when it has ended.
    pub async fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let read =
            self.master.async_io(Interest::READABLE, |fd| Ok(nix::unistd::read(fd, buffer)?)).await;
        match read {
            // Linux reports EIO once the last process has closed the other side.
            Err(error) if error.raw_os_error() == Some(libc::EIO) => Ok(0),
            other => other,
        }
    }

    pub async fn write_all(&self, mut data: &[u8]) -> io::Result<()> {
        while !data.is_empty() {
            let write = |fd: &OwnedFd| Ok(nix::unistd::write(fd, data)?);
            let n = self.master.async_io(Interest::WRITABLE, write).await?;
            data = &data[n..];
        }
        Ok(())
    }

    pub fn resize(&self, size: WindowSize) -> io::Result<()> {
        set_window_size(self.master.get_ref().as_fd(), size)
    }
}

/// Sets the window size of a terminal (TIOCSWINSZ, ioctl_tty(2)).
pub(super) fn set_window_size(terminal: BorrowedFd<'_>, size: WindowSize) -> io::Result<()> {
    let window =
        libc::winsize { ws_row: size.rows, ws_col: size.columns, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: TIOCSWINSZ reads one winsize, which outlives the call.
    let done = unsafe { libc::ioctl(terminal.as_raw_fd(), libc::TIOCSWINSZ, &window) };
    nix::errno::Errno::result(done).map(drop).map_err(io::Error::from)
}

pub(super) fn pidfd_open(pid: i32) -> io::Result<OwnedFd> {
    // SAFETY: pidfd_open takes plain values, and a successful result is a new descriptor.
    unsafe {
        let fd = nix::errno::Errno::result(libc::syscall(libc::SYS_pidfd_open, pid, 0))?;
        Ok(OwnedFd::from_raw_fd(fd as i32))
    }
}
