//! Waits for several file descriptors, and for wake-ups from other threads.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd},
    time::Duration,
};

use nix::{
    errno::Errno,
    sys::{
        epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout},
        eventfd::{EfdFlags, EventFd},
    },
};

/// Most events that one call returns; the next call returns the others.
const EVENTS: usize = 64;

/// Reports which of the watched descriptors are readable.
#[derive(Debug)]
pub struct Poller(Epoll);

impl Poller {
    /// Creates a poller that watches nothing yet.
    pub fn new() -> io::Result<Self> {
        Ok(Self(Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?))
    }

    /// Watches `fd`, which is reported as `token`, until it is closed.
    pub fn watch(&self, fd: impl AsFd, token: u64) -> io::Result<()> {
        Ok(self.0.add(fd, EpollEvent::new(EpollFlags::EPOLLIN, token))?)
    }

    /// Sets whether a watched descriptor is also reported when it can be written to.
    pub fn watch_room(&self, fd: impl AsFd, token: u64, wanted: bool) -> io::Result<()> {
        let room = if wanted { EpollFlags::EPOLLOUT } else { EpollFlags::empty() };
        Ok(self.0.modify(fd, &mut EpollEvent::new(EpollFlags::EPOLLIN | room, token))?)
    }

    /// Stops watching `fd`, even if it stays open elsewhere.
    pub fn forget(&self, fd: impl AsFd) {
        // Fails only if it was not watched.
        let _ = self.0.delete(fd);
    }

    /// Waits until a descriptor is readable, at most for `timeout`; `None` has no limit.
    pub fn wait(&self, timeout: Option<Duration>, ready: &mut Vec<u64>) -> io::Result<()> {
        ready.clear();
        let timeout = match timeout {
            None => EpollTimeout::NONE,
            // One more millisecond, because a wait that ends slightly too early would have to be
            // repeated.
            Some(time) => u16::try_from(time.as_millis() + 1).unwrap_or(u16::MAX).into(),
        };
        let mut events = [EpollEvent::empty(); EVENTS];
        let count = match self.0.wait(&mut events, timeout) {
            Err(Errno::EINTR) => 0,
            count => count?,
        };
        ready.extend(events.iter().take(count).map(EpollEvent::data));
        Ok(())
    }
}

/// Wakes a thread that waits in its poller.
#[derive(Debug)]
pub struct Wake(EventFd);

impl Wake {
    /// Creates a wake-up that was not triggered yet.
    pub fn new() -> io::Result<Self> {
        let flags = EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK;
        Ok(Self(EventFd::from_value_and_flags(0, flags)?))
    }

    /// Makes the descriptor readable.
    pub fn wake(&self) {
        // Fails only if it is readable already.
        let _ = self.0.write(1);
    }

    /// Resets the descriptor.
    pub fn take(&self) {
        // Fails only if it was not readable.
        let _ = self.0.read();
    }
}

impl AsFd for Wake {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
