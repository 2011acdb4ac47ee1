//! Runs an owner for each container of this node.

use std::{collections::BTreeMap, sync::Arc};

use tokio::{sync::watch, task::JoinSet};
use weft_model::{
    Command, Container, ContainerId, State, command::Force, object::Wanted, spec::Restart,
};
use weft_proto::vital;

use super::{Leftovers, LocalEngine, live::Activity, owner};

impl LocalEngine {
    /// Runs the container owners. `leftovers` are the containers of an earlier run.
    pub async fn run(self: Arc<Self>, mut leftovers: Leftovers) {
        self.restart_always().await;
        let mut state = self.store.watch();
        let mut owners = Owners::default();
        loop {
            let now = state.borrow_and_update().clone();
            owners.sync(&self, &now, &mut leftovers);
            tokio::select! {
                changed = state.changed() => if changed.is_err() {
                    return;
                },
                Some(ended) = owners.set.join_next() => {
                    if let Err(error) = ended {
                        tracing::error!(%error, "container owner failed");
                    }
                }
            }
        }
    }

    /// Restarts containers with `--restart always`, including those stopped by hand before the
    /// daemon started.
    async fn restart_always(&self) {
        let state = self.store.state();
        let stopped = state.containers().filter(|container| {
            container.spec.restart == Restart::Always
                && container.wanted == Wanted::Stopped
                && container.starts > 0
        });
        for container in stopped {
            let id = container.id;
            let revived = self.propose_start(None, id).await;
            if let Err(error) = revived {
                tracing::warn!(container = %id.short(), %error, "failed to restart the container");
            }
        }
    }
}

#[derive(Default)]
struct Owners {
    told: BTreeMap<ContainerId, watch::Sender<Option<Arc<Container>>>>,
    set: JoinSet<()>,
}

impl Owners {
    /// Passes each owner its container's new state, and starts missing owners.
    fn sync(&mut self, local: &Arc<LocalEngine>, state: &State, leftovers: &mut Leftovers) {
        for container in state.containers() {
            let (id, newest) = (container.id, Some(Arc::clone(container)));
            if let Some(told) = self.told.get(&id) {
                if !told.borrow().as_ref().is_some_and(|known| Arc::ptr_eq(known, container)) {
                    told.send_replace(newest);
                }
                continue;
            }
            if container.wanted == Wanted::Running {
                // Set before the owner runs, so that the container does not appear stopped.
                local.table.handle(id).update(|live| live.phase = Activity::Starting);
            }
            let (told, known) = watch::channel(newest);
            self.set.spawn(vital::finite(
                "container",
                owner::run(Arc::clone(local), id, known, leftovers.remove(&id)),
            ));
            self.told.insert(id, told);
        }
        self.told.retain(|id, told| {
            let there = state.container(*id).is_some();
            if !there {
                // Fails if the owner has already ended.
                let _ = told.send(None);
            }
            there
        });
    }
}

/// Returns the command that stops and removes a container.
pub(super) fn removal(id: ContainerId, force: Force) -> Command {
    Command::SetContainer { id, wanted: Wanted::Removed, ports: Vec::new(), force }
}
