//! This node's WireGuard keys, created and deleted as the managers request. `files` stores them, and
//! `nat` detects whether this node is behind NAT.

mod files;
mod nat;

use std::{io, path::Path, sync::Arc};

use tokio::sync::watch;
use weft_identity::Cipher;
use weft_model::Assignments;

pub use files::KeyError;
pub(crate) use files::parse as parse_key;

use crate::cluster::{Assigned, SessionStatus, Source};
use crate::host::facts;
use crate::network::tunnel::{Choice, LocalTunnel, Standing};
use crate::network::{desired::AssignmentIndex, reconciler::status::ReconcileStatus};

/// Generation of a node's first key.
const FIRST: u64 = 1;

/// The node's keys. Subscribers see only keys that are saved.
#[derive(Debug)]
pub struct KeyStore {
    files: files::Files,
    end: watch::Sender<Arc<LocalTunnel>>,
}

impl KeyStore {
    /// Loads the keys of a state directory.
    pub fn open(state_dir: &Path, cipher: Cipher, choice: Choice) -> Result<Self, KeyError> {
        let files = files::Files::new(state_dir, cipher);
        let keys = files.load()?;
        let is_foreign = files.machine().is_some_and(|machine| machine != facts::machine());
        if is_foreign {
            tracing::info!("the WireGuard keys are from another machine; waiting for the managers");
        }
        let standing = if is_foreign { Standing::Unproved } else { Standing::Own };
        let end = LocalTunnel { choice, keys, translated: false, standing };
        Ok(Self { files, end: watch::Sender::new(Arc::new(end)) })
    }

    pub fn end(&self) -> watch::Receiver<Arc<LocalTunnel>> {
        self.end.subscribe()
    }

    /// Creates a first key if there is none: the one that these assignments request, if any.
    pub fn begin(&self, kept: &Assignments) {
        if self.end.borrow().keys.is_empty() {
            self.make(&requested(kept).unwrap_or_else(|| vec![FIRST]));
        }
    }

    /// Writes the keys again with the current encryption.
    pub fn encrypt(&self) -> io::Result<()> {
        self.files.encrypt(&self.end.borrow().keys)
    }

    /// Deletes all keys after the node has left its cluster.
    pub fn erase(&self) {
        if let Err(error) = self.files.erase() {
            tracing::error!(error = %with_cause(&error), "failed to delete the WireGuard keys");
        }
        self.change(|end| end.keys.clear());
    }

    /// Follows the address at which the managers see this node, and whether they take it for a copy.
    pub async fn follow_session(
        self: Arc<Self>,
        mut session_status: watch::Receiver<SessionStatus>,
    ) {
        loop {
            let SessionStatus { seen_from, copy, manager, .. } =
                *session_status.borrow_and_update();
            if copy {
                self.change(|end| end.standing = Standing::Copy);
            } else if manager.is_some() {
                self.admit();
            }
            // Without a session, the last known state is kept.
            if let Some(translated) = seen_from.and_then(nat::is_translated) {
                self.change(|end| end.translated = translated);
            }
            if session_status.changed().await.is_err() {
                return;
            }
        }
    }

    /// Makes the keys those of this machine.
    fn admit(&self) {
        self.change(|end| end.standing = Standing::Own);
        if let Err(error) = self.files.set_machine(&facts::machine()) {
            tracing::warn!(%error, "failed to record the machine of the WireGuard keys");
        }
    }

    /// Creates and deletes keys as requested by the managers.
    pub async fn follow(
        self: Arc<Self>,
        mut assigned: watch::Receiver<Assigned>,
        mut reconcile_status: watch::Receiver<ReconcileStatus>,
    ) {
        let mut newest = 0;
        loop {
            let (source, assignments) = assigned.borrow_and_update().clone();
            let applied = reconcile_status.borrow_and_update().revision;
            match source {
                Source::Managers => {
                    newest = newest.max(assignments.revision);
                    self.update_keys(&assignments, newest, applied);
                }
                Source::Cached => newest = newest.max(assignments.revision),
                // The next cluster counts its own revisions.
                Source::Alone => newest = 0,
                Source::None => {}
            }
            let changed = tokio::select! {
                changed = assigned.changed() => changed,
                changed = reconcile_status.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Creates the requested keys, and deletes the others once nothing uses them: when the revision
    /// that does not request them is `applied`. It must also be the `newest`, because an outdated
    /// leader may send an older state, and keys missing there may be in use.
    fn update_keys(&self, assignments: &Assignments, newest: u64, applied: u64) {
        let Some(requested) = requested(assignments) else { return };
        self.make(&requested);
        if assignments.revision >= newest && applied >= assignments.revision {
            self.delete_all_except(&requested);
        }
    }

    fn make(&self, requested: &[u64]) {
        for generation in requested {
            if self.end.borrow().keys.contains_key(generation) {
                continue;
            }
            match self.files.make(*generation) {
                Ok(key) => {
                    tracing::info!(generation, "created a WireGuard key");
                    self.change(|end| _ = end.keys.insert(*generation, key));
                }
                Err(error) => {
                    tracing::error!(generation, error = %with_cause(&error), "failed to create a WireGuard key");
                }
            }
        }
    }

    fn delete_all_except(&self, requested: &[u64]) {
        let unasked = |generation: &u64| !requested.contains(generation);
        let old: Vec<u64> = self.end.borrow().keys.keys().copied().filter(unasked).collect();
        for generation in old {
            match self.files.forget(generation) {
                Ok(()) => {
                    tracing::info!(generation, "deleted an old WireGuard key");
                    self.change(|end| _ = end.keys.remove(&generation));
                }
                Err(error) => {
                    tracing::error!(generation, error = %with_cause(&error), "failed to delete an old WireGuard key");
                }
            }
        }
    }

    fn change(&self, change: impl FnOnce(&mut LocalTunnel)) {
        self.end.send_if_modified(|end| {
            let mut next = LocalTunnel::clone(end);
            change(&mut next);
            let changed = next != **end;
            *end = Arc::new(next);
            changed
        });
    }
}

/// Returns the requested generations; `None` before the managers know a key of this node.
fn requested(assignments: &Assignments) -> Option<Vec<u64>> {
    let tunnel = AssignmentIndex::new(assignments).node?.tunnel.as_ref()?;
    Some(tunnel.generations.clone())
}

fn with_cause(error: &KeyError) -> String {
    format!("{error}: {}", error.source)
}

#[cfg(test)]
mod tests {
    use weft_model::{
        NodeId,
        assignments::{Item, Key as On, NodeItem, TunnelItem},
        spec::Role,
    };

    use super::*;

    fn asks(revision: u64, generations: &[u64]) -> Assignments {
        let node = NodeItem {
            id: NodeId::from_bytes([1; 32]),
            role: Role::Worker,
            data_path: "10.0.0.1".parse().unwrap(),
            number: 1,
            tunnel: Some(TunnelItem { generations: generations.to_vec() }),
            copies: [].into(),
            databases: [].into(),
            relaying: None,
            volumes: Default::default(),
            sites: Default::default(),
        };
        Assignments { revision, items: [(On::Node, Item::Node(node))].into() }
    }

    fn has(store: &KeyStore) -> Vec<u64> {
        store.end().borrow().keys.keys().copied().collect()
    }

    #[test]
    fn keys_are_created_on_request_and_deleted_when_unused() {
        let state = tempfile::tempdir().unwrap();
        let store = KeyStore::open(state.path(), Cipher::default(), Choice::in_memory()).unwrap();
        store.begin(&Assignments::default());
        assert_eq!(has(&store), [1]);
        let first = store.end().borrow().report();
        store.begin(&asks(1, &[7]));
        assert_eq!(has(&store), [1], "a key exists");
        store.update_keys(&asks(4, &[1, 2]), 4, 4);
        assert_eq!(has(&store), [1, 2]);
        store.update_keys(&asks(9, &[2]), 9, 8);
        assert_eq!(has(&store), [1, 2], "the previous key may be in use");
        store.update_keys(&asks(9, &[2]), 9, 9);
        assert_eq!(has(&store), [2]);
        let again = KeyStore::open(state.path(), Cipher::default(), Choice::in_memory()).unwrap();
        assert_eq!(*again.end().borrow(), *store.end().borrow());
        assert_ne!(first.keys[&1], again.end().borrow().report().keys[&2]);
        store.erase();
        assert!(has(&store).is_empty());
        store.begin(&asks(9, &[2]));
        assert_eq!(has(&store), [2], "the requested key is created again");
    }

    #[tokio::test]
    async fn nat_is_detected_by_the_address_that_managers_see() {
        let state = tempfile::tempdir().unwrap();
        let store =
            Arc::new(KeyStore::open(state.path(), Cipher::default(), Choice::in_memory()).unwrap());
        let seen = |from: Option<&str>| SessionStatus {
            seen_from: from.map(|ip| ip.parse().unwrap()),
            ..SessionStatus::default()
        };
        let (tell, session_status) = watch::channel(seen(None));
        let following = tokio::spawn(Arc::clone(&store).follow_session(session_status));
        let mut end = store.end();
        // An address for documentation (RFC 5737), which no host has.
        tell.send_replace(seen(Some("203.0.113.7")));
        end.wait_for(|end| end.translated).await.unwrap();
        tell.send_replace(seen(None));
        tokio::task::yield_now().await;
        assert!(end.borrow().translated, "unchanged without a session");
        tell.send_replace(seen(Some("127.0.0.1")));
        end.wait_for(|end| !end.translated).await.unwrap();
        drop(tell);
        following.await.unwrap();
    }

    #[tokio::test]
    async fn outdated_assignments_delete_no_key() {
        let state = tempfile::tempdir().unwrap();
        let store =
            Arc::new(KeyStore::open(state.path(), Cipher::default(), Choice::in_memory()).unwrap());
        store.begin(&Assignments::default());
        let (tell, assigned) = watch::channel((Source::Managers, Arc::new(asks(5, &[1, 2]))));
        let (_applied, reconcile_status) =
            watch::channel(ReconcileStatus { revision: 100, ..ReconcileStatus::default() });
        let following = tokio::spawn(Arc::clone(&store).follow(assigned, reconcile_status));
        let mut end = store.end();
        let second = end.wait_for(|end| end.keys.len() == 2).await.unwrap().keys[&2];
        tell.send_replace((Source::Managers, Arc::new(asks(4, &[1]))));
        // With a single thread, the other task runs now.
        tokio::task::yield_now().await;
        tell.send_replace((Source::Managers, Arc::new(asks(6, &[2, 3]))));
        end.wait_for(|end| end.keys.contains_key(&3)).await.unwrap();
        end.wait_for(|end| !end.keys.contains_key(&1)).await.unwrap();
        assert_eq!((has(&store), end.borrow().keys[&2]), (vec![2, 3], second));
        drop(tell);
        following.await.unwrap();
    }
}
