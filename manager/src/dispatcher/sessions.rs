//! The open sessions: the newest of each node.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use tokio::{
    sync::{Notify, oneshot},
    time::Instant,
};
use weft_model::{NodeId, Rejected};

use super::{SessionEnd, Start, changes::Changes};

/// Registry of this manager's sessions, shared by all clones.
#[derive(Clone, Debug, Default)]
pub struct Sessions(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    table: Mutex<Table>,
    /// Wakes the liveness check when a heartbeat arrives from a node that was unreachable.
    heard: Notify,
    /// Signals that a node has applied assignments.
    progress: Notify,
    changes: Changes,
}

#[derive(Debug, Default)]
struct Table {
    /// Serial number of the newest session.
    last: u64,
    by_node: BTreeMap<NodeId, Entry>,
    /// Last heartbeat of nodes whose session has ended: a daemon that restarts within the timeout
    /// does not count as unreachable.
    ended: BTreeMap<NodeId, Instant>,
    /// Nodes whose last heartbeat was the report that their daemon is stopped.
    stopped: BTreeSet<NodeId>,
    /// Why the last session of these nodes was refused.
    refused: BTreeMap<NodeId, Rejected>,
}

#[derive(Debug)]
struct Entry {
    serial: u64,
    start: Start,
    heard: Instant,
    progress: Progress,
    ended: oneshot::Sender<SessionEnd>,
}

/// Progress of a node's data plane.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    /// Revision of the newest assignments sent.
    sent: u64,
    /// Revision up to which nothing has changed for the node since they were sent.
    level: u64,
    /// Revision that the node has applied.
    applied: u64,
    /// Time since which the node has had assignments to apply, and has applied none.
    waiting: Option<Instant>,
}

impl Progress {
    /// Returns the revision up to which everything is applied.
    fn done(self) -> u64 {
        if self.applied >= self.sent { self.applied.max(self.level) } else { self.applied }
    }
}

/// An open session, removed from the registry when this is dropped.
#[derive(Debug)]
pub(super) struct Registered {
    sessions: Sessions,
    node: NodeId,
    serial: u64,
    ended: oneshot::Receiver<SessionEnd>,
}

impl Sessions {
    pub(super) fn changes(&self) -> &Changes {
        &self.0.changes
    }

    pub(super) fn count(&self) -> u32 {
        self.table().by_node.len().try_into().unwrap_or(u32::MAX)
    }

    /// Returns the least time between two rounds of work that visits every node.
    pub(crate) fn round(&self) -> Duration {
        Duration::from_micros(50) * self.count()
    }

    /// Registers a session of `node`, and ends its previous one.
    pub(super) fn open(&self, node: NodeId, start: Start, now: Instant) -> Registered {
        let (sender, ended) = oneshot::channel();
        let mut table = self.table();
        table.last += 1;
        let serial = table.last;
        let (progress, boot) = (Progress::default(), start.boot.clone());
        let entry = Entry { serial, start, heard: now, progress, ended: sender };
        table.ended.remove(&node);
        table.stopped.remove(&node);
        table.refused.remove(&node);
        if let Some(older) = table.by_node.insert(node, entry) {
            let _ = older.ended.send(SessionEnd::Replaced { boot_id: boot });
        }
        drop(table);
        self.0.heard.notify_one();
        Registered { sessions: self.clone(), node, serial, ended }
    }

    /// Returns the last heartbeat of a session that may be another machine's with the same node ID.
    pub(super) fn rival(&self, node: NodeId, start: &Start) -> Option<Instant> {
        let table = self.table();
        let entry = table.by_node.get(&node).filter(|entry| entry.start.may_be_elsewhere(start));
        entry.map(|entry| entry.heard)
    }

    /// Returns the last heartbeat of every node that has or had a session.
    pub fn heard(&self) -> BTreeMap<NodeId, Instant> {
        let table = self.table();
        let open = table.by_node.iter().map(|(node, entry)| (*node, entry.heard));
        let ended = table.ended.iter().map(|(node, heard)| (*node, *heard));
        open.chain(ended).collect()
    }

    /// Records a heartbeat in the name of the stopped daemon with the ID `boot`, and ends its
    /// session. Returns false if another daemon has a session as the node.
    pub(crate) fn stop(&self, node: NodeId, boot: &str, now: Instant) -> bool {
        let mut table = self.table();
        if table.by_node.get(&node).is_some_and(|entry| entry.start.boot != boot) {
            return false;
        }
        table.by_node.remove(&node);
        table.ended.insert(node, now);
        table.stopped.insert(node);
        true
    }

    /// Returns the nodes whose last heartbeat was the report that their daemon is stopped.
    pub(crate) fn stopped(&self) -> BTreeSet<NodeId> {
        self.table().stopped.clone()
    }

    /// Returns why the node's last session was refused, if it was.
    pub fn refusal(&self, node: NodeId) -> Option<Rejected> {
        self.table().refused.get(&node).cloned()
    }

    /// Ends the session of a node that leaves, so that its heartbeats no longer count.
    pub fn close(&self, node: NodeId) {
        let mut table = self.table();
        table.ended.remove(&node);
        table.stopped.remove(&node);
        table.refused.remove(&node);
        if let Some(entry) = table.by_node.remove(&node) {
            let _ = entry.ended.send(SessionEnd::Left);
        }
    }

    /// Returns the revision up to which a node has applied everything, if it has a session.
    pub fn applied(&self, node: NodeId) -> Option<u64> {
        self.table().by_node.get(&node).map(|entry| entry.progress.done())
    }

    /// Returns the revision up to which each node with a session has applied everything.
    pub(crate) fn all_applied(&self) -> BTreeMap<NodeId, u64> {
        let table = self.table();
        table.by_node.iter().map(|(node, entry)| (*node, entry.progress.done())).collect()
    }

    /// Returns for how long a node has made no progress with the assignments that it was sent.
    pub(crate) fn behind_for(&self, node: NodeId) -> Option<Duration> {
        Some(self.table().by_node.get(&node)?.progress.waiting?.elapsed())
    }

    /// Waits until a node has applied assignments.
    pub(crate) async fn progress(&self) {
        self.0.progress.notified().await;
    }

    /// Waits for a heartbeat from a node that may have been unreachable.
    pub(crate) async fn node_returned(&self) {
        self.0.heard.notified().await;
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.table.lock().expect("lock is not poisoned")
    }
}

impl Registered {
    /// Records a heartbeat; `was_away` returns whether the node was not ready before.
    pub(super) fn heard(&self, now: Instant, was_away: impl FnOnce() -> bool) {
        self.change(|entry| entry.heard = now);
        if was_away() {
            self.sessions.0.heard.notify_one();
        }
    }

    /// Deducts `time` from the node's silence.
    pub(super) fn excuse(&self, time: Duration) {
        self.change(|entry| entry.heard += time);
    }

    pub(super) fn sent(&self, revision: u64) {
        self.change(|entry| {
            entry.progress.sent = revision;
            entry.progress.waiting.get_or_insert_with(Instant::now);
            entry.progress.level = revision;
        });
    }

    pub(super) fn level(&self, revision: u64) {
        self.change(|entry| entry.progress.level = revision);
    }

    pub(super) fn applied(&self, revision: u64) {
        self.change(|entry| {
            entry.progress.applied = entry.progress.applied.max(revision);
            entry.progress.waiting =
                (entry.progress.applied < entry.progress.sent).then(Instant::now);
        });
    }

    /// Waits until the manager ends the session, and returns the reason.
    pub(super) async fn ended(&mut self) -> SessionEnd {
        // Without a sender, the manager or the node's daemon is shutting down.
        (&mut self.ended).await.unwrap_or(SessionEnd::Stopped)
    }

    /// Removes the session as if it had never existed, because the node was refused.
    pub(super) fn refuse(&self, end: &SessionEnd) {
        let mut table = self.sessions.table();
        if table.by_node.get(&self.node).is_some_and(|entry| entry.serial == self.serial) {
            table.by_node.remove(&self.node);
            if let SessionEnd::Refused(why) = end {
                table.refused.insert(self.node, why.clone());
            }
        }
    }

    fn change(&self, change: impl FnOnce(&mut Entry)) {
        let mut table = self.sessions.table();
        let own = table.by_node.get_mut(&self.node).filter(|entry| entry.serial == self.serial);
        let Some(entry) = own else { return };
        let before = entry.progress.done();
        change(entry);
        if entry.progress.done() > before {
            self.sessions.0.progress.notify_one();
        }
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        let mut table = self.sessions.table();
        let own = table.by_node.get(&self.node).filter(|entry| entry.serial == self.serial);
        if let Some(heard) = own.map(|entry| entry.heard) {
            table.by_node.remove(&self.node);
            table.ended.insert(self.node, heard);
        }
    }
}
