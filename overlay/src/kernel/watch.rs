//! Kernel notifications about the host and all open sandboxes.
//!
//! Two sockets in the host's namespace are enough: with NETLINK_LISTEN_ALL_NSID they also receive
//! the events of namespaces that have an ID here, and each message carries that ID.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::thread::JoinHandle;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::codec::{self, Received, get_u16};
use super::uapi::*;
use super::{HostEvents, KernelError, sys};

/// Large enough for any notification.
const BUFFER: usize = 64 * 1024;
/// Events come in bursts: the first one waits this long for the others.
const DEBOUNCE_MS: u16 = 20;
/// Room for a burst of events. If it overflows, events are lost, and everything is observed again.
const RECEIVE_BUFFER: i32 = 4 << 20;

/// Changes that may have happened since the last look.
#[derive(Debug, Default)]
pub struct Dirty {
    changed: Changed,
    lost: bool,
    ours: BTreeSet<(Option<i32>, u32)>,
    /// Netlink ports in the host whose changes are never relevant.
    pub(crate) ignored: BTreeSet<u32>,
    names: BTreeMap<i32, Option<String>>,
}

/// The objects of the host and the sandboxes that notifications have named.
#[derive(Debug, Default)]
pub struct Changed {
    pub in_host: HostEvents,
    /// Whether more of the host may have changed than those events tell.
    pub whole_host: bool,
    /// Sandboxes, by the kind of their change.
    pub in_nftables: BTreeSet<String>,
    pub otherwise: BTreeSet<String>,
}

impl Dirty {
    /// Takes the reported changes. `None` if events were lost: anything may have changed.
    pub fn take(&mut self) -> Option<Changed> {
        let changed = std::mem::take(&mut self.changed);
        (!std::mem::take(&mut self.lost)).then_some(changed)
    }

    /// Sets which changes are our own (namespace ID, netlink port), and what the namespace IDs
    /// stand for: a sandbox, or `None` for what is observed together with the host.
    pub fn recognise(
        &mut self,
        ours: Vec<(Option<i32>, u32)>,
        names: BTreeMap<i32, Option<String>>,
    ) {
        self.ours = ours.into_iter().collect();
        self.names = names;
    }

    /// Records one message; returns whether it is relevant.
    pub(crate) fn record(&mut self, nsid: Option<i32>, message: &Received<'_>) -> bool {
        // Of the messages about one entry the last one counts, even if it is ours.
        let is_entry = nsid.is_none() && matches!(message.kind, RTM_NEWNEIGH | libc::RTM_DELNEIGH);
        if !is_entry && self.ours.contains(&(nsid, message.port)) || !is_relevant(message) {
            return false;
        }
        match nsid {
            None if message.kind >> 8 == NFNL_SUBSYS_NFTABLES
                && self.ignored.contains(&message.port) =>
            {
                false
            }
            None => {
                let Changed { in_host, whole_host, .. } = &mut self.changed;
                *whole_host = *whole_host || !in_host.add(message);
                true
            }
            Some(_) if matches!(message.kind, RTM_NEWNETCONF | RTM_DELNETCONF) => false,
            Some(id) => match self.names.get(&id) {
                Some(key) => {
                    let Changed { in_nftables, otherwise, .. } = &mut self.changed;
                    let is_nftables = message.kind >> 8 == NFNL_SUBSYS_NFTABLES;
                    if is_nftables { in_nftables } else { otherwise }.extend(key.clone());
                    true
                }
                None => false,
            },
        }
    }
}

/// Neighbours change all the time; only the possible loss of a permanent entry is relevant.
fn is_relevant(message: &Received<'_>) -> bool {
    match message.kind {
        RTM_NEWNEIGH => get_u16(message.body, 8)
            .is_some_and(|state| state & (NUD_FAILED | NUD_PERMANENT | NUD_NOARP) != 0),
        NLMSG_DONE | NLMSG_ERROR => false,
        _ => true,
    }
}

/// Thread that listens for notifications, until this value is dropped.
#[derive(Debug)]
pub struct Watcher {
    stop: Option<OwnedFd>,
    thread: Option<JoinHandle<()>>,
}

impl Watcher {
    /// Starts to listen in the calling thread's namespace. The receiver's number grows with each
    /// burst of relevant events.
    pub fn start(dirty: Arc<Mutex<Dirty>>) -> Result<(Self, watch::Receiver<u64>), KernelError> {
        let fail = |error: io::Error| KernelError::io("netlink notifications", &error);
        let groups = [
            RTNLGRP_LINK,
            RTNLGRP_NEIGH,
            RTNLGRP_IPV4_IFADDR,
            RTNLGRP_IPV4_ROUTE,
            RTNLGRP_IPV4_RULE,
            // udev resets the `rp_filter` of a new device shortly after we have set it.
            RTNLGRP_IPV4_NETCONF,
            RTNLGRP_IPV6_IFADDR,
            RTNLGRP_IPV6_ROUTE,
            RTNLGRP_IPV6_RULE,
        ];
        let route = listen(libc::NETLINK_ROUTE, &groups).map_err(fail)?;
        let netfilter = listen(libc::NETLINK_NETFILTER, &[NFNLGRP_NFTABLES]).map_err(fail)?;
        let (sender, receiver) = watch::channel(0);
        // Closed on exec: a program started by this process must not keep it open.
        let (stopped, stop) =
            nix::unistd::pipe2(nix::fcntl::OFlag::O_CLOEXEC).map_err(|errno| fail(errno.into()))?;
        let thread = std::thread::Builder::new().name("weft-kernel-watch".to_owned());
        let thread = thread.spawn(move || run(&[route, netfilter], &stopped, &dirty, &sender));
        let thread = Some(thread.map_err(fail)?);
        Ok((Self { stop: Some(stop), thread }, receiver))
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        // The closed end of the pipe wakes the thread.
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn listen(protocol: i32, groups: &[i32]) -> io::Result<OwnedFd> {
    let (fd, _) = sys::netlink_socket(protocol)?;
    // Without the privilege the default size applies; lost events are detected.
    let _ = sys::set_buffer(&fd, sys::Buffer::Receive, RECEIVE_BUFFER);
    sys::set_option(&fd, SOL_NETLINK, NETLINK_LISTEN_ALL_NSID, 1)?;
    for group in groups {
        sys::set_option(&fd, SOL_NETLINK, NETLINK_ADD_MEMBERSHIP, *group)?;
    }
    Ok(fd)
}

fn run(sockets: &[OwnedFd; 2], stop: &OwnedFd, dirty: &Mutex<Dirty>, sender: &watch::Sender<u64>) {
    let mut buffer = vec![0; BUFFER];
    loop {
        let [route, netfilter] = sockets;
        let mut all = [stop, route, netfilter].map(|fd| PollFd::new(fd.as_fd(), PollFlags::POLLIN));
        let result = poll(&mut all, PollTimeout::NONE);
        let stopped = all[0].any().unwrap_or(false);
        if stopped || result.is_err_and(|errno| errno != nix::errno::Errno::EINTR) {
            return;
        }
        let relevant = sockets.iter().filter(|socket| drain(socket, &mut buffer, dirty)).count();
        if relevant > 0 {
            // Waits for the rest of the burst; only the pipe ends the wait early.
            let mut only = [PollFd::new(stop.as_fd(), PollFlags::POLLIN)];
            let _ = poll(&mut only, DEBOUNCE_MS);
            for socket in sockets {
                drain(socket, &mut buffer, dirty);
            }
            sender.send_modify(|count| *count += 1);
        }
    }
}

/// Reads all messages that wait in a socket; returns whether any is relevant.
fn drain(socket: &OwnedFd, buffer: &mut [u8], dirty: &Mutex<Dirty>) -> bool {
    let mut relevant = false;
    loop {
        match sys::receive(socket, buffer, libc::MSG_DONTWAIT) {
            Ok((length, nsid)) => {
                let mut dirty = dirty.lock();
                for message in codec::messages(&buffer[..length]) {
                    relevant |= dirty.record(nsid.filter(|id| *id >= 0), &message);
                }
            }
            Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => {
                dirty.lock().lost = true;
                relevant = true;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(_) => return relevant,
        }
    }
}
