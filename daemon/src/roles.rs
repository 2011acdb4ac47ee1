//! Promotes and demotes this node.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use weft_model::spec::Role;

use super::{
    node::{Joined, Node},
    renewal,
};

/// Pause after a failed role change.
const RETRY: Duration = Duration::from_secs(1);
/// Maximum time to wait for the removal of a demoted manager from Raft before closing its store.
const REMOVAL_DEADLINE: Duration = Duration::from_secs(3);

/// Applies the role assigned by the cluster, while the node is a member.
pub async fn run(node: Weak<Node>) {
    let Some(mut session_status) = node.upgrade().map(|node| node.worker().session_status()) else {
        return;
    };
    loop {
        let wanted = session_status.borrow_and_update().role;
        let Some(strong) = node.upgrade() else { return };
        let Some(joined) = strong.joined() else { return };
        let managers = session_status.borrow().managers.clone();
        if !managers.is_empty()
            && let Err(error) = strong.update_member(&joined, |member| member.managers = managers)
        {
            tracing::warn!(%error, "failed to save the managers' addresses");
        }
        // A node that was promoted again while it was away is a worker first, to get a new store.
        let superseded = strong.manager().is_some_and(|manager| manager.is_superseded());
        let in_session = session_status.borrow().manager.is_some();
        let wanted = if superseded && in_session { Some(Role::Worker) } else { wanted };
        let done = match wanted {
            Some(role) if role != joined.member().role => change(&strong, &joined, role).await,
            Some(_) | None => Ok(()),
        };
        drop(strong);
        match done {
            Ok(()) => {
                if session_status.changed().await.is_err() {
                    return;
                }
            }
            Err(error) => {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "failed to change the role of this node; retrying"
                );
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}

async fn change(node: &Arc<Node>, joined: &Arc<Joined>, role: Role) -> anyhow::Result<()> {
    let _changing = node.changing.lock().await;
    match role {
        Role::Manager => {
            // A manager's certificate and store are encrypted from the start.
            let keys = node.membership().data_keys();
            if !keys.encrypts() {
                node.membership().set_data_keys(keys.rotated(None, 0))?;
            }
            renewal::renew(node, joined).await?;
            anyhow::ensure!(
                joined.identity.subject().role == weft_identity::Role::Manager,
                "the managers have issued the certificate of a worker"
            );
            // A store from a previous promotion contains votes of another Raft node ID.
            node.membership().erase_raft()?;
            let manager = node.open_manager(&joined.member(), &joined.identity).await?;
            node.update_member(joined, |member| member.role = Role::Manager)?;
            node.set_manager(Some(manager));
            tracing::info!("this node is now a manager");
        }
        Role::Worker => {
            if let Some(manager) = node.manager() {
                // If the node is promoted during the wait, the leader must not add this store
                // again: it would reject the next one as wiped.
                joined.withdraw_store();
                let number = joined.member().number;
                let mut watch = manager.store().watch();
                let removed = async {
                    while manager.store().voters().iter().any(|voter| voter.number == number) {
                        if watch.changed().await.is_err() {
                            return;
                        }
                    }
                };
                if !manager.is_superseded() {
                    // The other managers can continue without this one.
                    let _ = tokio::time::timeout(REMOVAL_DEADLINE, removed).await;
                }
                node.set_manager(None);
                manager.shutdown().await;
            }
            node.update_member(joined, |member| member.role = Role::Worker)?;
            node.membership().erase_raft()?;
            renewal::renew(node, joined).await?;
            tracing::info!("this node is now a worker");
        }
    }
    Ok(())
}
