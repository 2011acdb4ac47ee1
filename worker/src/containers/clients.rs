//! The clients of one-off commands, whose tasks run only while one is attached.

use std::collections::BTreeMap;

use tokio::sync::watch;
use weft_model::TaskId;

/// Whether each task that expects a client has one. Shared by all clones.
#[derive(Clone, Default)]
pub struct Clients(watch::Sender<BTreeMap<TaskId, bool>>);

/// Held for as long as the client is attached.
pub(crate) struct Presence(Clients, TaskId);

impl Clients {
    /// Admits one client to a created container, and waits until it has come, or come and gone.
    pub(crate) async fn invite(&self, task: TaskId) {
        self.0.send_modify(|all| _ = all.insert(task, false));
        self.until(|all| all.get(&task) != Some(&false)).await;
    }

    pub(crate) fn is_invited(&self, task: TaskId) -> bool {
        self.0.borrow().get(&task) == Some(&false)
    }

    pub(crate) fn enter(&self, task: TaskId) -> Presence {
        self.0.send_modify(|all| _ = all.insert(task, true));
        Presence(self.clone(), task)
    }

    pub(crate) fn is_present(&self, task: TaskId) -> bool {
        self.0.borrow().get(&task) == Some(&true)
    }

    pub(crate) async fn left(&self, task: TaskId) {
        self.until(|all| !all.contains_key(&task)).await;
    }

    pub(crate) fn forget(&self, task: TaskId) {
        self.0.send_if_modified(|all| all.remove(&task).is_some());
    }

    async fn until(&self, is_met: impl FnMut(&BTreeMap<TaskId, bool>) -> bool) {
        // This cannot fail, because `self` is a sender.
        let _ = self.0.subscribe().wait_for(is_met).await;
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        self.0.forget(self.1);
    }
}
