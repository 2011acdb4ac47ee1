//! Supervisor of a command that must leave no process behind, such as a health check.
//!
//! It runs in the container with the command's own privileges, since processes there may trace it.
//! Orphans of the command become its children. When the session ends before the command, it kills
//! and reaps all of them, which the container's first process might never do.

use std::fs;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{ForkResult, Pid, dup2_stdin, fork};

use super::process::die_with_parent;
use crate::exec::pidfd_open;

/// Forks: the new process returns to run the command, the current one supervises it until the other
/// end of `leash` is closed, and exits with the command's exit code.
pub(super) fn split(leash: &OwnedFd) -> nix::Result<()> {
    nix::sys::prctl::set_child_subreaper(true)?;
    // SAFETY: this process has one thread.
    match unsafe { fork() }? {
        ForkResult::Child => {
            die_with_parent();
            Ok(())
        }
        ForkResult::Parent { child } => {
            let code = watch(leash, child).unwrap_or(FAILED);
            // SAFETY: _exit takes a plain value; destructors are the helper's.
            unsafe { libc::_exit(code) }
        }
    }
}

/// Exit code when the command cannot be supervised.
const FAILED: i32 = 125;

fn watch(leash: &OwnedFd, command: Pid) -> nix::Result<i32> {
    // The leash is closed when the helper dies, too.
    nix::sys::prctl::set_pdeathsig(None)?;
    // The command's output must end with the command, not with this process.
    dup2_stdin(leash)?;
    // SAFETY: nothing here uses or drops a descriptor above 0 again.
    unsafe { libc::syscall(libc::SYS_close_range, 1, libc::c_uint::MAX, 0) };
    // SAFETY: it was made above and stays open.
    let leash = unsafe { BorrowedFd::borrow_raw(0) };
    let ended = pidfd_open(command.as_raw()).map_err(|_| Errno::last())?;
    let mut polled =
        [PollFd::new(ended.as_fd(), PollFlags::POLLIN), PollFd::new(leash, PollFlags::POLLIN)];
    while poll(&mut polled, PollTimeout::NONE) == Err(Errno::EINTR) {}
    if polled[0].any() != Some(true) {
        kill_all();
        return Ok(128 + libc::SIGKILL);
    }
    let code = match waitpid(command, None)? {
        WaitStatus::Exited(_, code) => code,
        WaitStatus::Signaled(_, signal, _) => 128 + signal as i32,
        _ => FAILED,
    };
    // Background processes keep running, as after any other command.
    while waitpid(None, Some(WaitPidFlag::WNOHANG)).is_ok_and(|ended| ended.pid().is_some()) {}
    Ok(code)
}

/// Kills all descendants. Children of a killed process become children of this one.
fn kill_all() {
    while let Some(children) = children() {
        let killed = children.into_iter().filter(|child| kill(*child, Signal::SIGKILL).is_ok());
        // Processes that have gained privileges cannot be killed, and must not be waited for.
        if killed.count() == 0 || waitpid(None, None).is_err() {
            return;
        }
    }
    // The kernel lacks that file: kill at least the process group, which is also ours.
    let _ = kill(Pid::from_raw(0), Signal::SIGKILL);
}

fn children() -> Option<Vec<Pid>> {
    let text = fs::read_to_string("/proc/thread-self/children").ok()?;
    let pids = text.split_whitespace().filter_map(|pid| pid.parse().ok());
    Some(pids.map(Pid::from_raw).collect())
}
