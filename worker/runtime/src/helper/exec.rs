//! `__container-exec`: enters a container and runs one command there. `../exec.rs` describes
//! the protocol on descriptor 0.
//!
//! There are two processes: this one enters all namespaces except the pid namespace, which only its
//! children can be in, and waits; its child becomes the command. Nothing in the container is
//! trusted: both processes are not dumpable, so that no process inside can trace them, and no path
//! of the container is opened for writing.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::path::Path;
use std::process::ExitCode;

use nix::fcntl::OFlag;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sched::{CloneFlags, setns};
use nix::sys::socket::MsgFlags;
use nix::sys::stat::{Mode, fstat, makedev};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::{ForkResult, Pid, fork};
use weft_image::config::merge_env;

use super::process::{Command, NOT_EXECUTABLE, Refused, die_with_parent, enter_dir, set_limits};
use super::terminal::{self, open_terminal};
use super::{confine::confine, supervise, user::chown_stdio};
use crate::codec::{self, Inbox};
use crate::exec::{ExecRequest, Terminal, pidfd_open, set_window_size};
use crate::user::{self, Identity};
use crate::{EXIT_NOT_STARTED, cgroup};

pub(super) fn main() -> ExitCode {
    // SAFETY: the daemon made descriptor 0 our socket, and nothing else here uses it.
    let socket = unsafe { OwnedFd::from_raw_fd(0) };
    match run(&socket) {
        Ok(()) => ExitCode::SUCCESS,
        Err(refused) => {
            let code = refused.code.to_string();
            let _ = send(&socket, &[b"error", code.as_bytes(), refused.reason.as_bytes()], None);
            ExitCode::FAILURE
        }
    }
}

fn run(socket: &OwnedFd) -> Result<(), Refused> {
    let fail = |what: &str| {
        let what = what.to_owned();
        move |e: nix::Error| failed(format!("{what}: {}", e.desc()))
    };
    nix::sys::prctl::set_dumpable(false).map_err(fail("set_dumpable"))?;
    let mut inbox = Inbox::default();
    let (request, mut fds) = receive(socket, &mut inbox)?;
    cgroup::join_running(&request.cgroups, request.first_pid)
        .map_err(|e| failed(crate::chain(&e)))?;
    // The command must not have the daemon's score. Only the kernel's lower limit can refuse it.
    let _ = std::fs::write("/proc/self/oom_score_adj", request.oom_score_adj.to_string());
    if fds.is_empty() {
        return Err(failed("received no pidfd".into()));
    }
    let pidfd = fds.remove(0);
    let all = CloneFlags::CLONE_NEWNS
        | CloneFlags::CLONE_NEWPID
        | CloneFlags::CLONE_NEWNET
        | CloneFlags::CLONE_NEWUTS
        | CloneFlags::CLONE_NEWIPC
        | CloneFlags::CLONE_NEWCGROUP;
    setns(&pidfd, all).map_err(fail("enter the container"))?;
    let identity = user::find_in(Path::new("/"), &request.user, &request.groups)
        .map_err(|e| Refused { code: NOT_EXECUTABLE, reason: e.to_string() })?;
    let mut env = request.env.clone();
    if !request.home {
        env = merge_env(&env, &[format!("HOME={}", identity.home)]);
    }
    let command = Command::new(&request.args, &env)?;
    let (stdio, master) = match request.terminal {
        Terminal::No => {
            (<[OwnedFd; 3]>::try_from(fds).map_err(|_| failed("received no pipes".into()))?, None)
        }
        Terminal::Yes(size) => {
            let (master, terminal) =
                open_terminal().map_err(|e| failed(format!("terminal: {e}")))?;
            set_window_size(master.as_fd(), size).map_err(|e| failed(format!("terminal: {e}")))?;
            let copy = || terminal.try_clone().map_err(|e| failed(format!("terminal: {e}")));
            ([copy()?, copy()?, terminal], Some(master))
        }
    };
    let (report, report_write) = nix::unistd::pipe2(OFlag::O_CLOEXEC).map_err(fail("pipe"))?;
    let (leash, leash_end) = match request.supervised {
        true => nix::unistd::pipe2(OFlag::O_CLOEXEC).map(Some).map_err(fail("pipe"))?.unzip(),
        false => (None, None),
    };
    // SAFETY: this process has one thread.
    match unsafe { fork() }.map_err(fail("fork"))? {
        ForkResult::Child => {
            drop((report, leash_end));
            let Err(refused) =
                become_command(&request, &command, &identity, &stdio, leash.as_ref());
            let _ = nix::unistd::write(
                &report_write,
                format!("{} {}", refused.code, refused.reason).as_bytes(),
            );
            // SAFETY: _exit takes a plain value and does not return; destructors are the parent's.
            unsafe { libc::_exit(refused.code) }
        }
        ForkResult::Parent { child } => {
            drop((stdio, report_write, leash));
            report_start(socket, report, master)?;
            watch(socket, &mut inbox, child, leash_end)
        }
    }
}

/// Waits for the command's exec and reports the result to the daemon.
fn report_start(socket: &OwnedFd, report: OwnedFd, master: Option<OwnedFd>) -> Result<(), Refused> {
    let mut text = String::new();
    io::Read::read_to_string(&mut std::fs::File::from(report), &mut text)
        .map_err(|e| failed(format!("report: {e}")))?;
    if let Some((code, reason)) = text.split_once(' ') {
        let code = code.parse().unwrap_or(EXIT_NOT_STARTED);
        return Err(Refused { code, reason: reason.to_owned() });
    }
    send(socket, &[b"ok"], master.as_ref().map(AsFd::as_fd))
        .map_err(|e| failed(format!("answer: {e}")))
}

/// Waits for the command's end, forwarding signals. Kills the command if the daemon disconnects.
fn watch(
    socket: &OwnedFd,
    inbox: &mut Inbox,
    child: Pid,
    leash_end: Option<OwnedFd>,
) -> Result<(), Refused> {
    let io_failed = |what: &str, e: io::Error| failed(format!("{what}: {e}"));
    let pidfd = pidfd_open(child.as_raw()).map_err(|e| io_failed("pidfd", e))?;
    let mut listening = true;
    loop {
        let interest = if listening { PollFlags::POLLIN } else { PollFlags::empty() };
        let mut polled =
            [PollFd::new(pidfd.as_fd(), PollFlags::POLLIN), PollFd::new(socket.as_fd(), interest)];
        match poll(&mut polled, PollTimeout::NONE) {
            Ok(_) | Err(nix::Error::EINTR) => {}
            Err(errno) => return Err(io_failed("poll", errno.into())),
        }
        let ready = |at: usize| polled[at].revents().is_some_and(|r| !r.is_empty());
        let (ended, asked) = (ready(0), ready(1));
        if ended {
            let code = match waitpid(child, None) {
                Ok(WaitStatus::Exited(_, code)) => code,
                Ok(WaitStatus::Signaled(_, signal, _)) => 128 + signal as i32,
                Ok(_) => continue,
                Err(errno) => return Err(io_failed("wait", errno.into())),
            };
            // Fails only if the daemon has disconnected.
            let _ = send(socket, &[b"exit", code.to_string().as_bytes()], None);
            return Ok(());
        }
        if asked && listening {
            listening = inbox.fill(socket.as_fd(), MsgFlags::MSG_DONTWAIT).unwrap_or(false);
            while let Ok(Some((fields, _))) = inbox.take() {
                if let Some(signal) =
                    fields.get(1).and_then(|s| std::str::from_utf8(s).ok()?.parse().ok())
                {
                    send_signal(child, signal);
                }
            }
            if !listening {
                match leash_end {
                    // Its supervisor notices that the leash is closed.
                    Some(end) => drop(end),
                    // It leads a process group, which includes the children of shells without a
                    // terminal.
                    None => send_signal(Pid::from_raw(-child.as_raw()), libc::SIGKILL),
                }
                // Stops polling the socket: a closed one is always ready.
                let _ = waitpid(child, None);
                return Ok(());
            }
        }
    }
}

fn send_signal(child: Pid, signal: i32) {
    // SAFETY: the child is not yet reaped, so its pid is not reused; the kernel rejects an invalid
    // signal number.
    unsafe { libc::kill(child.as_raw(), signal) };
}

/// Runs in the child: everything up to exec.
fn become_command(
    request: &ExecRequest,
    command: &Command,
    identity: &Identity,
    stdio: &[OwnedFd; 3],
    leash: Option<&OwnedFd>,
) -> Result<std::convert::Infallible, Refused> {
    let fail = |what: &'static str| move |e: nix::Error| failed(format!("{what}: {}", e.desc()));
    die_with_parent();
    nix::unistd::setsid().map_err(fail("setsid"))?;
    if let Terminal::Yes(_) = request.terminal {
        terminal::take(&stdio[0]).map_err(|e| failed(format!("take the terminal: {e}")))?;
    }
    // The socket on descriptor 0 belongs to the parent.
    let [stdin, stdout, stderr] = stdio;
    let null = (!request.stdin && request.terminal == Terminal::No).then(open_null).flatten();
    terminal::become_stdio([null.as_ref().unwrap_or(stdin), stdout, stderr])
        .map_err(|e| failed(format!("standard descriptors: {e}")))?;
    close_on_exec_from(3);
    enter_dir(&request.cwd)?;
    set_limits(&request.ulimits)?;
    chown_stdio(identity);
    confine(&request.confinement, identity)?;
    if let Some(leash) = leash {
        supervise::split(leash).map_err(fail("supervise"))?;
    }
    let file = command.find()?;
    command.run(&file)
}

/// Opens /dev/null of the container, which may have put something else there. Programs such as
/// `rg` take a pipe for input that they must read.
fn open_null() -> Option<OwnedFd> {
    let flags = OFlag::O_CLOEXEC | OFlag::O_NOFOLLOW | OFlag::O_NOCTTY | OFlag::O_NONBLOCK;
    let null = nix::fcntl::open("/dev/null", flags, Mode::empty()).ok()?;
    let meta = fstat(&null).ok()?;
    (meta.st_mode & libc::S_IFMT == libc::S_IFCHR && meta.st_rdev == makedev(1, 3)).then_some(null)
}

fn close_on_exec_from(first: libc::c_uint) {
    // SAFETY: close_range takes plain values and with this flag closes nothing yet.
    unsafe {
        libc::syscall(libc::SYS_close_range, first, libc::c_uint::MAX, libc::CLOSE_RANGE_CLOEXEC)
    };
}

fn receive(socket: &OwnedFd, inbox: &mut Inbox) -> Result<(ExecRequest, Vec<OwnedFd>), Refused> {
    loop {
        let whole = inbox.take().map_err(|e| failed(format!("request: {e}")))?;
        if let Some((fields, fds)) = whole {
            let text = fields.get(1).map(Vec::as_slice).unwrap_or_default();
            let request =
                serde_json::from_slice(text).map_err(|e| failed(format!("request: {e}")))?;
            return Ok((request, fds));
        }
        let more = inbox.fill(socket.as_fd(), MsgFlags::empty());
        if !more.map_err(|e| failed(format!("request: {e}")))? {
            return Err(failed("the daemon has disconnected".into()));
        }
    }
}

fn send(socket: &OwnedFd, fields: &[&[u8]], fd: Option<BorrowedFd<'_>>) -> io::Result<()> {
    let fds: Vec<_> = fd.iter().map(AsRawFd::as_raw_fd).collect();
    let frame = codec::frame(fields);
    // Answers are smaller than the socket's buffer, so they are sent in one call.
    codec::send(socket.as_fd(), &frame, &fds, MsgFlags::empty()).map(drop)
}

fn failed(reason: String) -> Refused {
    Refused { code: EXIT_NOT_STARTED, reason }
}
