//! Registry of open connections, so that those of a removed or demoted node can be closed at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::{collections::BTreeMap, net::SocketAddr};

use futures::task::AtomicWaker;
use parking_lot::Mutex;

use super::{peer::Peer, roots::Signer};

/// All connections of a listener with a completed handshake. Clones share the table.
#[derive(Debug, Clone, Default)]
pub struct Registry(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    next: u64,
    open: BTreeMap<u64, (ConnectionInfo, Arc<Switch>)>,
}

#[derive(Debug, Default)]
struct Switch {
    cut: AtomicBool,
    waker: AtomicWaker,
}

/// Entry of a connection in the table, removed when dropped.
#[derive(Debug)]
pub(super) struct Registration {
    number: u64,
    switch: Arc<Switch>,
    registry: Registry,
}

impl Registry {
    /// Closes every connection selected by `which`, and returns their number. Their requests fail
    /// at once.
    pub fn cut(&self, which: impl Fn(&ConnectionInfo) -> bool) -> usize {
        let table = self.0.lock();
        let picked = table.open.values().filter(|(info, _)| which(info));
        picked
            .map(|(_, switch)| {
                switch.cut.store(true, Ordering::Release);
                switch.waker.wake();
            })
            .count()
    }

    pub fn open(&self) -> Vec<ConnectionInfo> {
        self.0.lock().open.values().map(|(info, _)| info.clone()).collect()
    }

    pub(super) fn register(&self, info: ConnectionInfo) -> Registration {
        let switch = Arc::new(Switch::default());
        let mut table = self.0.lock();
        let number = table.next;
        table.next += 1;
        table.open.insert(number, (info, switch.clone()));
        Registration { number, switch, registry: self.clone() }
    }
}

impl Registration {
    /// Completes when the connection has been cut.
    pub(super) fn poll_cut(&self, cx: &mut Context<'_>) -> Poll<()> {
        // Register the waker first: a cut between the two lines is seen by the load, a later one
        // wakes the task.
        self.switch.waker.register(cx.waker());
        if self.is_cut() { Poll::Ready(()) } else { Poll::Pending }
    }

    pub(super) fn is_cut(&self) -> bool {
        self.switch.cut.load(Ordering::Acquire)
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.registry.0.lock().open.remove(&self.number);
    }
}

/// Origin of a connection. Each request has it as an extension, see [`peer_of`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectionInfo {
    /// Holder of the verified client certificate; `None` if there was none.
    pub peer: Option<Peer>,
    pub remote: SocketAddr,
    /// Root that signed the certificate.
    pub signer: Signer,
}
