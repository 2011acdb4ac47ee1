//! A process that need not be a child of this one.

use std::{
    fs, io,
    os::{fd::AsFd as _, unix::fs::MetadataExt as _},
    path::Path,
    time::Duration,
};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tokio::{net::unix::pipe::Receiver, time::timeout};

/// How long a process may take to exit after a signal.
const END_WITHIN: Duration = Duration::from_secs(2);

pub(super) struct Process {
    pub(super) pid: i32,
    /// A pidfd, which never refers to another process, and becomes readable at the exit.
    handle: Receiver,
}

impl Process {
    pub(super) fn open(pid: i32) -> io::Result<Self> {
        let handle =
            pidfd_open(Pid::from_raw(pid).ok_or(io::ErrorKind::NotFound)?, PidfdFlags::empty())?;
        Ok(Self { pid, handle: Receiver::from_owned_fd_unchecked(handle)? })
    }

    pub(super) fn is_running(&self) -> bool {
        poll(&mut [PollFd::new(self.handle.as_fd(), PollFlags::POLLIN)], PollTimeout::ZERO) != Ok(1)
    }

    pub(super) async fn exited(&self) {
        // Fails only when the runtime shuts down.
        let _ = self.handle.readable().await;
    }

    /// Sends a signal, and gives the process time to exit.
    pub(super) async fn signal(&self, signal: Signal) {
        if pidfd_send_signal(&self.handle, signal).is_ok() {
            let _ = timeout(END_WITHIN, self.exited()).await;
        }
    }

    pub(super) async fn end(&self) {
        self.signal(Signal::TERM).await;
        self.signal(Signal::KILL).await;
    }
}

/// Whether a daemon of any release has started the process with this first argument.
pub(super) fn has_verb(pid: i32, verb: &str) -> bool {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let starts = |program: &&str| line.starts_with(format!("{program}\0{verb}\0").as_bytes());
    ["weft", super::OWN_PROGRAM].iter().any(starts)
}

/// Compares files and not versions, so that two builds of one version differ.
pub(super) fn runs_other_program(pid: i32, program: &Path) -> bool {
    let both = file_id(format!("/proc/{pid}/exe")).zip(file_id(program));
    both.is_some_and(|(its, ours)| its != ours)
}

pub(super) fn is_root(pid: i32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|it| it.contains("\nUid:\t0\t"))
}

/// Returns the processes in the network namespace of this one.
pub(super) fn of_this_network() -> impl Iterator<Item = i32> {
    let own = file_id("/proc/self/ns/net");
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    ids.filter(move |pid| file_id(format!("/proc/{pid}/ns/net")) == own)
}

fn file_id(path: impl AsRef<Path>) -> Option<(u64, u64)> {
    fs::metadata(path).ok().map(|it| (it.dev(), it.ino()))
}
