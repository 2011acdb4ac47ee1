//! Promotes and demotes this node.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use weft_model::spec::Role;

use super::{
    node::{Joined, Node},
    renewal,
    vote::{self, Vote},
};

/// Pause after a failed role change.
const RETRY: Duration = Duration::from_secs(1);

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
        let done = match wanted.filter(|role| *role != joined.member().role) {
            Some(Role::Manager) => promote(&strong, &joined).await,
            Some(Role::Worker) => demote(&strong, &joined).await,
            None => Ok(()),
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

async fn promote(node: &Arc<Node>, joined: &Arc<Joined>) -> anyhow::Result<()> {
    let _changing = node.changing.lock().await;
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
    Ok(())
}

async fn demote(node: &Arc<Node>, joined: &Arc<Joined>) -> anyhow::Result<()> {
    let group = || node.manager().map(|manager| manager.store().group());
    let asked_in = group();
    // If the node is promoted during the wait, the leader must not add this store again: it would
    // reject the next one as wiped.
    joined.report_store(None);
    // The user can leave or recover the cluster during the wait.
    let vote = vote::outcome(node, joined).await;
    let _changing = node.changing.lock().await;
    if vote == Vote::Kept || group() != asked_in {
        joined.report_store(node.manager().as_deref());
        anyhow::bail!("it became a manager again before it lost its vote");
    }
    if let Some(manager) = node.manager() {
        node.set_manager(None);
        manager.shutdown().await;
    }
    node.update_member(joined, |member| member.role = Role::Worker)?;
    node.membership().erase_raft()?;
    renewal::renew(node, joined).await?;
    tracing::info!("this node is now a worker");
    Ok(())
}
